package state

import (
	"testing"

	"weir/topology"
)

// A failed pipeline that goes on in the middle of its input keeps its cut, or it would read that input again.
func TestFailedPipelineKeepsItsCut(t *testing.T) {
	cutting := func(records string) topology.Pipeline {
		return topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "in", Kind: topology.KindTap, Records: records}}}
	}
	for _, c := range []struct{ goesOn, done, refused bool }{{true, false, true}, {true, true, false}, {false, false, false}} {
		old := Pipeline{Pipeline: cutting("block"), Failed: &Failure{}, Claims: []Claim{{Role: "in", Done: c.done}}}
		if _, err := keepCuts(old, cutting("line"), true, c.goesOn); (err != nil) != c.refused {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
