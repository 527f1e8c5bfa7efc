package state

import (
	"fmt"
	"testing"

	"weir/topology"
)

func TestProcessorPipelineWithWaitingJobsIsNotEvicted(t *testing.T) {
	chain := func(name string) topology.Pipeline {
		roles := []topology.Role{{Name: "jobs", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 1}}, {Name: "step", Processor: name}}
		return topology.Pipeline{Name: name, Version: 1, Roles: roles}
	}
	s := new(State)
	for i := range maxProcessorPipelines {
		s.Pipelines = append(s.Pipelines, Pipeline{Pipeline: chain(fmt.Sprintf("c%04d", i))})
	}
	s = applyExpecting(t, s, Enqueue("c0000", Job{ID: "a", Doc: []byte("1")}), nil)
	s = applyExpecting(t, s, Create(chain("new")), nil)
	if p, _ := s.Pipeline("c0000"); p.Jobs.Find("a") == nil || len(s.Pipelines) != maxProcessorPipelines {
		t.Errorf("%d pipelines are left, and the waiting job is %v", len(s.Pipelines), p.Jobs.Find("a"))
	}
}
