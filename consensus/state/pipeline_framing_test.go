package state

import (
	"testing"

	"weir/topology"
)

// A failed pipeline that resumes in the middle of its input must keep its record framing (lines or blocks), or it would
// read that input again.
func TestFailedPipelineKeepsItsFraming(t *testing.T) {
	withFraming := func(records string) topology.Pipeline {
		return topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "in", Kind: topology.KindTap, Records: records}}}
	}
	for _, c := range []struct{ resumes, done, rejected bool }{{true, false, true}, {true, true, false}, {false, false, false}} {
		old := Pipeline{Pipeline: withFraming("block"), Failed: &Failure{}, Claims: []Claim{{Role: "in", Done: c.done}}}
		if _, err := preserveFraming(old, withFraming("line"), true, c.resumes); (err != nil) != c.rejected {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
