package sim

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// A cluster has lost two of its three voters. Recover starts a new Raft log while records flow, after which the cluster
// has three voters again. Evict removes the dead nodes. Each record arrives once.
func TestRecoverAndEvict(t *testing.T) {
	tier.In(t, tier.E2E)
	withCluster(t, "tap -> a -> sink", func(tc *testCluster) {
		const n = 60_000
		sink, ctx := newCountingSink(), context.Background()
		for _, id := range []string{"n1", "n2", "n3", "n4"} {
			tc.start(id)
		}
		tc.start("s1", node.Role{Name: "sink", Sink: sink})
		tc.start("a1", node.Role{Name: "a", Handler: appendName("a")})
		tc.start("t1", onePartition(n).tap("t1"))
		wantRejected := func(err error, exit int, want string) {
			t.Helper()
			if failure, ok := errors.AsType[*api.Error](err); !ok || failure.Text != want || failure.Exit != exit {
				t.Errorf("got %v, want %s, exit code %d", err, want, exit)
			}
		}
		st := tc.waitFor("t1", "three voters", func(st api.Status) bool { return sink.countVia("a") > 100 && len(st.Voters) == 3 })
		tc.loseQuorum("s1", st.Voters)
		survivor := tc.nodes["s1"]
		_, err := survivor.Evict(ctx, api.Evict{Node: st.Voters[0]})
		wantRejected(err, 75, "there is no leader: NO QUORUM (1/3 voters): the graph is frozen; start the lost voters, or see weir cluster recover --help")
		time.Sleep(4 * time.Second) // until the nodes consider the last leader lost
		left, err := survivor.Recover(ctx, api.Recover{})
		if err != nil || left.Done || len(left.Nodes) != 7 {
			t.Fatalf("recover without a cluster: %+v, %v", left, err)
		}
		_, err = survivor.Recover(ctx, api.Recover{Cluster: "p"})
		wantRejected(err, 2, "this is cluster "+left.Cluster+", not p: nothing is changed")
		start, before := time.Now(), sink.countVia("a")
		if done, err := survivor.Recover(ctx, api.Recover{Cluster: left.Cluster}); err != nil || !done.Done {
			t.Fatalf("recover: %+v, %v", done, err)
		}
		if took := time.Since(start); took > 10*time.Second || sink.countVia("a") <= before {
			t.Errorf("recovered after %v, %d records arrived meanwhile", took, sink.countVia("a")-before)
		}
		after := tc.waitFor("t1", "three voters again", func(st api.Status) bool { return st.Quorum && len(st.VotersThere) == 3 })
		if slices.Contains(after.Voters, st.Voters[0]) {
			t.Errorf("%s votes, though it is dead: %v", st.Voters[0], after.Voters)
		}
		_, err = survivor.Recover(ctx, api.Recover{Cluster: left.Cluster})
		if failure, ok := errors.AsType[*api.Error](err); !ok || failure.Exit != 1 {
			t.Errorf("recover a cluster with a leader: %v", err)
		}

		_, err = survivor.Evict(ctx, api.Evict{Node: "a1"})
		wantRejected(err, 1, "node a1 is alive: weir drain a1 lets it finish what is in flight and leave")
		_, err = survivor.Evict(ctx, api.Evict{Node: "b1"})
		wantRejected(err, 2, "there is no node b1: did you mean a1?")
		for _, id := range st.Voters[:2] {
			if _, err := survivor.Evict(ctx, api.Evict{Node: id}); err != nil {
				t.Errorf("evict %s: %v", id, err)
			}
		}
		tc.waitFor("t1", "a roster without the dead nodes", func(st api.Status) bool { return len(st.Nodes) == 5 })
		tc.waitFor("t1", "finished", isFinished)
		sink.checkAllArrived(t, n, false)
	})
}
