package consensus

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/formatversion"
	"weir/topology"
)

// Voters and an observer change one history concurrently, so that some patches are made for an outdated one.
func TestOutdatedPatchesFallBackToCompleteHistory(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		members := net.startCluster(4, 3)
		leader := members[0]
		p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "in", Kind: topology.KindTap}}}
		err := errors.Join(leader.Propose(leader.ctx, state.RaiseFeatureVersion(formatversion.HistoryPatches)), leader.Propose(leader.ctx, state.Create(p)),
			leader.Propose(leader.ctx, state.Claims("p", state.Claim{Role: "in", Partition: "x"})))
		if err != nil {
			t.Fatal(err)
		}
		claimOf := func(s *state.State) state.Claim { return s.Pipelines[0].Claims[0] }
		oldFiles := bytes.Repeat([]byte("an old file;"), 100)
		for round := range 5 {
			var proposals sync.WaitGroup
			for i, m := range members {
				history := fmt.Appendf(nil, "%0*d%s%d", round+i, i, oldFiles, round)
				cp := state.Checkpoint{Pipeline: "p", Role: "in", Partition: "x", Claim: claimOf(leader.State()).Number, ReadHistory: history}
				proposals.Go(func() {
					if err := m.Propose(m.ctx, state.Checkpoints(cp)); err != nil {
						t.Error(err)
					}
				})
			}
			proposals.Wait()
			time.Sleep(time.Second) // virtual time
			want := claimOf(leader.State()).ReadHistory
			for i, m := range members {
				if got := claimOf(m.State()).ReadHistory; !bytes.Equal(got, want) || !bytes.HasSuffix(got, fmt.Append(oldFiles, round)) {
					t.Fatalf("round %d: node %d has %q, and the leader %q", round, i, got, want)
				}
			}
		}
	})
}
