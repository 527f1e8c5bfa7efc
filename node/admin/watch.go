package admin

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"weir/internal/wait"
	"weir/node/api"
	"weir/node/host"
	"weir/node/metrics"
	"weir/node/names"
	"weir/node/peers"
	"weir/node/report"
	"weir/node/why"
	"weir/topology"
)

const (
	// sampleWait is how long a node may take to send its sample. So Why answers within a second, also where a node is dead.
	sampleWait = why.Window + 400*time.Millisecond
	// cpuWait is how long a sample waits for the figures of the CPU after its window. A busy machine is slow to list many processes.
	cpuWait = 150 * time.Millisecond
)

// Why has all nodes watch themselves for half a second, and says what limits a pipeline; "" = each pipeline.
func (a *Admin) Why(ctx context.Context, pipeline string) (api.Why, error) {
	if pipeline != "" {
		if err := names.Pipeline(a.cfg.Consensus.State(), pipeline); err != nil {
			return api.Why{}, err
		}
	}
	// Callers share a round, so that many of them cost the other nodes no more than one.
	samples, _, _ := a.sampling.Do("", func() (any, error) {
		ids, wait := a.cfg.Peers.Roster(), sampleWait+a.cfg.Slack()
		samples, _ := peers.AskAll[why.Sample](context.WithoutCancel(ctx), a.cfg.Peers, ids, "sample", struct{}{}, wait)
		return samples, nil
	})
	return why.Explain(a.cfg.Consensus.State(), samples.(map[topology.NodeID]why.Sample), pipeline), ctx.Err()
}

// answerSample says what this node does in a window.
func (a *Admin) answerSample(ctx context.Context, _ struct{}) (s why.Sample, err error) {
	cpu := make(chan why.Sample, 1) // length 1: it may come too late
	if !a.cfg.Simulated {
		go func() { // ends by itself: the answer must not wait for it
			used, spent := host.MeasureCPU(why.Window - cpuWait/2)
			cpu <- why.Sample{CPU: used, CPUSpent: spent}
		}()
	}
	began, before := time.Now(), a.report()
	if err := wait.Sleep(ctx, why.Window); err != nil {
		return s, err
	}
	took, after := time.Since(began), a.report()
	select {
	case s = <-cpu:
	case <-time.After(cpuWait):
	}
	s.Before, s.After, s.Took, s.CPUs = before, after, took, runtime.NumCPU()
	return s, nil
}

// showNode asks a node for the figures of its machine and its processes.
func (a *Admin) showNode(ctx context.Context, in *nodeName) (*api.Answer[api.NodeDetail], error) {
	if in.Node == "-" {
		return api.Reply(a.answerNode(ctx, struct{}{}))
	}
	s, id := a.cfg.Consensus.State(), topology.NodeID(in.Node)
	if _, known := s.Node(id); !known {
		return nil, names.NoNode(s, in.Node)
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout+a.cfg.Slack())
	defer cancel()
	detail, err := peers.AskOne[api.NodeDetail](ctx, a.cfg.Peers, id, "node", struct{}{})
	if err != nil {
		return nil, api.NoAnswer.Errorf("node %s does not answer", in.Node)
	}
	return api.Reply(detail, nil)
}

func (a *Admin) answerNode(context.Context, struct{}) (api.NodeDetail, error) {
	self := a.cfg.Self
	own := report.Survey{Last: map[topology.NodeID]report.Node{self.ID: a.report()}}
	detail := api.NodeDetail{
		ID: string(self.ID), Addr: self.Addr, Host: host.Machine(cmp.Or(a.cfg.DataDir, ".")), Processes: host.Processes(),
		Roles: own.Roles(a.cfg.Consensus.State()), Jobs: []api.NodeJob{},
	}
	for _, w := range a.cfg.Runner.Jobs.All() {
		detail.Jobs = append(detail.Jobs, api.NodeJob{ID: w.Job, Pipeline: w.Pipeline, Role: w.Role, StartMS: w.Since.UnixMilli()})
	}
	return detail, nil
}

type scrape struct {
	Nodes string `query:"nodes" enum:"self,all" default:"self" doc:"all: also the roles and edges of the other nodes"`
}

func (a *Admin) metrics(ctx context.Context, in *scrape) ([]byte, error) {
	ids, log := []topology.NodeID{a.cfg.Self.ID}, a.cfg.Consensus
	if in.Nodes == "all" {
		ids = a.cfg.Peers.Roster()
	}
	return metrics.Scrape{
		Version: a.cfg.Version, State: log.State(), Leads: log.IsLeader(), Quorum: log.Quorum(),
		Members: a.cfg.Gossip.Members(), Reports: a.Reports(ctx, ids),
	}.Text()
}

type readiness struct {
	Verbose bool `query:"verbose" doc:"name each check"`
}

// ready says whether the node does its work. It needs no leader: records flow without one.
func (a *Admin) ready(_ context.Context, in *readiness) (text []byte, err error) {
	s, own := a.cfg.Consensus.State(), a.report()
	var failed []string
	for _, check := range []struct {
		name, failure string
		holds         bool
	}{
		{"cluster", "it belongs to no cluster yet", s.LogID != 0},
		{"admitted", "it is not in the roster", slices.Contains(a.cfg.Peers.Roster(), own.ID)},
		{"roles", "it has not started its roles yet", own.Epoch > 0},
		{"staying", "it drains", !own.Draining},
	} {
		if !check.holds {
			failed = append(failed, check.failure)
		} else if in.Verbose {
			text = fmt.Appendf(text, "[+]%s ok\n", check.name)
		}
	}
	if len(failed) > 0 {
		return nil, api.Unavailable.Errorf("node %s is not ready: %s", own.ID, strings.Join(failed, ", "))
	}
	return append(text, "ok\n"...), nil
}
