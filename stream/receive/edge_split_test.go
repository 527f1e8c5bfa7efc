package receive

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream/datapath"
	"weir/topology"
)

// Every attempt sends a record on the same edge, regardless of which branch is ready first.
func TestSplitByID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 1000
		attempt := func(early, late string) map[string]*memorySink {
			r := newTestRig(t)
			defer r.stop()
			b := datapath.NewBudget(0)
			edges := []topology.Edge{{From: "tap", To: early}, {From: "tap", To: late}}
			tap := r.outlet("tap", b, topology.SendSplit)
			tap.Route(map[topology.Edge]topology.Route{edges[0]: {ByID: true}, edges[1]: {ByID: true}})
			tap.Revise(edges, topology.SendSplit)
			_, done := r.source(tap, b, &numberedReader{n: n})
			got := make(map[string]*memorySink)
			for _, role := range []string{early, late} {
				got[role] = newMemorySink()
				in, _ := r.sink(role, got[role])
				r.link(tap, "tap", role, in, topology.NodeID(role))
				time.Sleep(time.Second)
			}
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			return got
		}
		first, second := attempt("a", "b"), attempt("b", "a")
		if a, b := len(first["a"].bodies), len(first["b"].bodies); a+b != n || min(a, b) < n/3 {
			t.Errorf("the branches got %d and %d records, want about half of %d each", a, b, n)
		}
		if !maps.Equal(first["a"].bodies, second["a"].bodies) {
			t.Error("the second attempt has sent other records to branch a")
		}
	})
}
