package sim

import (
	"math"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
)

// The nodes of a role share its rate. It stays the same when nodes come and go.
func TestRateIsShared(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		const rate = 200
		sink := newArrivals()
		work := func() node.Role {
			return node.Role{Name: "a", Handler: via("a"), Rate: stream.Rate{PerSecond: rate}}
		}
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", work())
		l.start("t1", onePartition(math.MaxInt).tap("t1"))
		check := func(nodes string) {
			time.Sleep(5 * time.Second) // virtual: until the roster and the links fit the nodes
			before := sink.by("a")
			time.Sleep(2 * time.Second)
			if came := sink.by("a") - before; came < 2*rate*95/100 || came > 2*rate*105/100 {
				t.Errorf("with %s, %d records arrived in 2 s at %d a second", nodes, came, rate)
			}
		}
		check("one node")
		l.start("a2", work())
		l.start("a3", work())
		check("three nodes")
		l.until("n1", "the reason", func(st api.Status) bool {
			return st.Pipelines[0].State == "running" && st.Pipelines[0].Reason == "as fast as the rate of role a allows"
		})
		l.kill("a1")
		l.until("n1", "the eviction", func(api.Status) bool { return !slices.Contains(l.nodes["n1"].View().Roster, "a1") })
		check("two nodes")
	})
}
