package sim

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// separate drops all packets between two nodes.
func (tc *testCluster) separate(a, b string) (lift func()) {
	return tc.net.Impose(fault.Cut{}, fault.Scope{From: []string{a}, To: []string{b}, Both: true})
}

// awaitPath waits until node n1 reports a path of the given kind between two nodes, whose names must be in order.
func (tc *testCluster) awaitPath(a, b, kind string) (found api.NetworkPath) {
	tc.t.Helper()
	tc.waitFor("n1", fmt.Sprintf("a %s path between %s and %s", kind, a, b), func(api.Status) bool {
		network, _ := tc.nodes["n1"].Network(tc.t.Context())
		return slices.ContainsFunc(network.Paths, func(p api.NetworkPath) bool {
			found = p
			return p.Node == a && p.Peer == b && p.Path == kind
		})
	})
	return found
}

// awaitProgress waits until the sink has count more records without a gap, and returns how long that took.
func (tc *testCluster) awaitProgress(sink *countingSink, count int) time.Duration {
	tc.t.Helper()
	start, want := time.Now(), sink.distinctCount()+count
	for sink.firstMissing(1) <= want {
		if time.Sleep(10 * time.Millisecond); time.Since(start) > time.Minute {
			st, _ := tc.nodes["n1"].Status(tc.t.Context())
			tc.t.Fatalf("record %d has not arrived: %+v", sink.firstMissing(1), st.Pipelines)
		}
	}
	return time.Since(start)
}

func withOneVoter(cfg *node.Config) { cfg.Voters = 1 }
func withoutRelay(cfg *node.Config) { cfg.Voters, cfg.NoRelay = 1, true }

func TestKilledRelayIsReplaced(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		const records = 1500
		sink := newCountingSink()
		tc.net.NAT("tap")
		tc.net.NAT("sink")
		tc.startWith(withOneVoter, "n1")
		tc.start("relay")
		tc.start("tap", numberTap{n: records, interval: 10 * time.Millisecond}.role())
		tc.start("sink", sink.role())
		tc.awaitProgress(sink, 700)
		if path := tc.awaitPath("sink", "tap", "relayed"); path.Relay != "relay" || path.RTTMS == 0 || path.Remedy == "" {
			tc.t.Errorf("got %+v, want a relay that does not lead, a round trip and a remedy", path)
		}
		tc.kill("relay")
		pause := tc.awaitProgress(sink, 5)
		if tc.t.Log("the flow paused for", pause); pause > 5*time.Second {
			tc.t.Errorf("the flow paused for %v, want at most 5s", pause)
		}
		tc.waitFor("n1", "the end", isFinished)
		sink.checkExactlyOnce(tc.t, records, "")
	})
}

func TestFlatNetworkRelaysNothing(t *testing.T) {
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		sink := newCountingSink()
		tc.start("n1", numberTap{n: unbounded, interval: 50 * time.Millisecond}.role())
		tc.start("sink", sink.role())
		tc.start("w1", countingRole("a", 4, 0, new(atomic.Int64)))
		tc.start("w2", countingRole("a", 4, 0, new(atomic.Int64)))
		tc.awaitProgress(sink, 60)
		tc.kill("w2")
		tc.awaitProgress(sink, 200)
		network, _ := tc.nodes["n1"].Network(tc.t.Context())
		isIndirect := func(p api.NetworkPath) bool { return p.Path != "direct" }
		if len(network.Paths) != 3 || slices.ContainsFunc(network.Paths, isIndirect) || len(network.Relays) > 0 {
			tc.t.Errorf("got %+v, want three direct paths and no relay", network)
		}
	})
}

// Without relays, a worker that lacks a path gives back its records and keys, and returns when the path does.
func TestNodeWithoutPathHasNoDuties(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct {
		cutFrom string
		keyed   bool
	}{{"sink", false}, {"sink", true}, {"tap", true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
				if c.keyed {
					edge := topology.Edge{From: "tap", To: "a"}
					tc.initial.Keys = []topology.EdgeKey{{Edge: edge, Key: topology.Key{Kind: topology.KeyRecord}}}
				}
				sink := newCountingSink()
				var handled atomic.Int64
				tc.startWith(withoutRelay, "n1", countingRole("a", 4, 0, new(atomic.Int64)))
				tc.startWith(withoutRelay, "tap", numberTap{n: unbounded, interval: 100 * time.Millisecond}.role())
				tc.startWith(withoutRelay, "sink", sink.role())
				tc.awaitProgress(sink, 10)
				lift := tc.separate(c.cutFrom, "w")
				tc.startWith(withoutRelay, "w", countingRole("a", 4, 0, &handled))
				tc.awaitPath(c.cutFrom, "w", "missing")
				tc.t.Log("the flow resumed after", tc.awaitProgress(sink, 50))
				epoch := tc.nodes["n1"].View().Epoch
				tc.awaitProgress(sink, 200)
				st, _ := tc.nodes["n1"].Status(tc.t.Context())
				if p := st.Pipelines[0]; p.State != "running" || len(p.Unhealthy) != 1 {
					tc.t.Errorf("the pipeline is %s with unhealthy nodes %+v, want it running without w", p.State, p.Unhealthy)
				}
				if now := tc.nodes["n1"].View().Epoch; now != epoch || strings.Contains(st.Pipelines[0].Reason, "MTU") {
					tc.t.Errorf("the epoch went from %d to %d, and the status says %q", epoch, now, st.Pipelines[0].Reason)
				}
				lift()
				before := handled.Load()
				tc.waitFor("n1", "the worker returns", func(api.Status) bool { return handled.Load() > before+10 })
				tc.awaitProgress(sink, 10)
			})
		})
	}
}

func TestVotersReachEachOtherDirectly(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.start("n1")
		for _, home := range []string{"h1", "h2"} {
			tc.net.NAT(home)
			tc.start(home)
		}
		tc.waitFor("n1", "the risk is named", func(st api.Status) bool {
			return len(st.Risks) == 1 && slices.Equal(st.Risks[0].Voters, []string{"h1", "h2"}) && st.Risks[0].Relay == "n1"
		})
		tc.start("n2")
		tc.waitFor("n1", "a vote moves", func(st api.Status) bool {
			return len(st.Voters) == 3 && slices.Contains(st.Voters, "n2") && len(st.Risks) == 0
		})
	})
}

func TestWhyNamesSlowRelay(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.separate("tap", "sink")
		tc.net.Impose(fault.NewBandwidth(500e3, 64<<10), fault.Scope{From: []string{"n1"}, To: []string{"sink"}})
		tc.memory = 16 << 20
		tc.startWith(withOneVoter, "n1")
		tc.start("tap", newRandomBytesTap(time.Millisecond, 8<<10))
		tc.start("sink", newCountingSink().role())
		st := tc.waitFor("n1", "records at the sink", pipelineCond(func(p api.Pipeline) bool { return p.RecordsOut > 400 }))
		why, err := tc.nodes["n1"].Why(tc.t.Context(), "p")
		if err != nil || why.Limits[0].Cause != api.CauseRelay || !strings.Contains(why.Limits[0].Text, "the relay n1") {
			tc.t.Errorf("got %+v, %v, want the relay n1", why.Limits, err)
		}
		if st.Edges[0].RedeliveredTotal > 0 {
			tc.t.Errorf("the congested relay broke the link: %+v", st.Edges[0])
		}
	})
}
