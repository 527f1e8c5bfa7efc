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

// A cluster has lost two of three voters. Recover begins a new log while records flow, and the cluster has three voters
// again. Each record arrives once. Evict takes the dead nodes out.
func TestRecoverAndEvict(t *testing.T) {
	tier.In(t, tier.E2E)
	inLab(t, "tap -> a -> sink", func(l *lab) {
		const n = 60_000
		sink, ctx := newArrivals(), context.Background()
		for _, id := range []string{"n1", "n2", "n3", "n4"} {
			l.start(id)
		}
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")})
		l.start("t1", onePartition(n).tap("t1"))
		refused := func(err error, exit int, want string) {
			t.Helper()
			if failure, ok := errors.AsType[*api.Error](err); !ok || failure.Text != want || failure.Exit != exit {
				t.Errorf("got %v, want %s, exit code %d", err, want, exit)
			}
		}
		st := l.until("t1", "three voters", func(st api.Status) bool { return sink.by("a") > 100 && len(st.Voters) == 3 })
		l.loseQuorum("s1", st.Voters)
		here := l.nodes["s1"]
		_, err := here.Evict(ctx, api.Evict{Node: st.Voters[0]})
		refused(err, 75, "there is no leader: NO QUORUM (1/3 voters): the graph is frozen; start the lost voters, or see weir cluster recover --help")
		time.Sleep(4 * time.Second) // until the nodes give up the last leader
		left, err := here.Recover(ctx, api.Recover{})
		if err != nil || left.Done || len(left.Nodes) != 7 {
			t.Fatalf("recover without a cluster: %+v, %v", left, err)
		}
		_, err = here.Recover(ctx, api.Recover{Cluster: "p"})
		refused(err, 2, "this is cluster "+left.Cluster+", not p: nothing is changed")
		start, before := time.Now(), sink.by("a")
		if done, err := here.Recover(ctx, api.Recover{Cluster: left.Cluster}); err != nil || !done.Done {
			t.Fatalf("recover: %+v, %v", done, err)
		}
		if took := time.Since(start); took > 10*time.Second || sink.by("a") <= before {
			t.Errorf("recovered after %v, %d records arrived meanwhile", took, sink.by("a")-before)
		}
		after := l.until("t1", "three voters again", func(st api.Status) bool { return st.Quorum && len(st.VotersThere) == 3 })
		if slices.Contains(after.Voters, st.Voters[0]) {
			t.Errorf("%s votes, though it is dead: %v", st.Voters[0], after.Voters)
		}
		_, err = here.Recover(ctx, api.Recover{Cluster: left.Cluster})
		if failure, ok := errors.AsType[*api.Error](err); !ok || failure.Exit != 1 {
			t.Errorf("recover a cluster with a leader: %v", err)
		}

		_, err = here.Evict(ctx, api.Evict{Node: "a1"})
		refused(err, 1, "node a1 is alive: weir drain a1 has it finish what is in flight and leave")
		_, err = here.Evict(ctx, api.Evict{Node: "b1"})
		refused(err, 2, "there is no node b1: did you mean a1?")
		for _, id := range st.Voters[:2] {
			if _, err := here.Evict(ctx, api.Evict{Node: id}); err != nil {
				t.Errorf("evict %s: %v", id, err)
			}
		}
		l.until("t1", "a roster without the dead nodes", func(st api.Status) bool { return len(st.Nodes) == 5 })
		l.until("t1", "finished", finished)
		sink.check(t, n, false)
	})
}
