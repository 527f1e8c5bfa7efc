package sim

import (
	"math"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream/datapath"
)

// The nodes of a role share its rate limit. The total rate stays the same when nodes join or die.
func TestRateIsShared(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		const rate = 200
		sink := newCountingSink()
		work := func() node.Role {
			return node.Role{Name: "a", Handler: appendName("a"), Rate: datapath.Rate{PerSecond: rate}}
		}
		tc.start("n1")
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", work())
		tc.start("t1", onePartition(math.MaxInt).tap("t1"))
		check := func(nodes string) {
			time.Sleep(5 * time.Second) // let the roster and the links adapt to the nodes
			before := sink.countVia("a")
			time.Sleep(2 * time.Second)
			if came := sink.countVia("a") - before; came < 2*rate*95/100 || came > 2*rate*105/100 {
				t.Errorf("with %s, %d records arrived in 2 s at %d a second", nodes, came, rate)
			}
		}
		check("one node")
		tc.start("a2", work())
		tc.start("a3", work())
		check("three nodes")
		tc.waitFor("n1", "the reason", func(st api.Status) bool {
			return st.Pipelines[0].State == "running" && st.Pipelines[0].Reason == "as fast as the rate of role a allows"
		})
		tc.kill("a1")
		tc.waitFor("n1", "the eviction", func(api.Status) bool { return !slices.Contains(tc.nodes["n1"].View().Roster, "a1") })
		check("two nodes")
	})
}
