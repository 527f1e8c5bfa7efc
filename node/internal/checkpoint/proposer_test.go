package checkpoint

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/roleconfig"
)

// fakeLog stands in for the Raft log, and records the checkpoints that are proposed.
type fakeLog struct {
	startedAt  time.Time
	leaderless atomic.Bool
	proposals  []string // "time: partition claim.gen next, …"
}

func (l *fakeLog) propose(_ context.Context, c state.Command) error {
	if l.leaderless.Load() {
		time.Sleep(3 * time.Second) // as long as the real Propose waits for a leader
		return consensus.ErrNoLeader
	}
	var line []string
	for _, m := range c.Checkpoints {
		text := fmt.Sprintf("%s %d.%d %d", m.Partition, m.Claim, m.Gen, m.Next)
		if m.Done {
			text += " done"
		}
		line = append(line, text)
	}
	slices.Sort(line)
	l.proposals = append(l.proposals, fmt.Sprintf("%v: %s", time.Since(l.startedAt), strings.Join(line, ", ")))
	return nil
}

func TestCheckpointsAreProposedOncePerSecond(t *testing.T) {
	put := func(m *Proposer, partition string, claim, gen, next uint64, done bool) {
		c := state.Claim{Role: "tap", Partition: partition, Number: claim, Gen: gen}
		x := Of(roleconfig.Key{Pipeline: "p", Role: "tap"}, c, next, nil)
		x.Done = done
		m.Add(x)
		synctest.Wait() // Without this, run could wake at any point between two calls.
	}
	for _, tt := range []struct {
		name string
		do   func(*Proposer, *fakeLog)
		want []string
	}{
		{"the newest of each", func(m *Proposer, _ *fakeLog) {
			for i := range uint64(2500) { // one per millisecond
				put(m, "x", 1, 1, i, false)
				put(m, "y", 1, 1, 2*i, false)
				time.Sleep(time.Millisecond)
				synctest.Wait()
			}
		}, []string{"0s: x 1.1 0", "1s: x 1.1 999, y 1.1 1998", "2s: x 1.1 1999, y 1.1 3998", "3s: x 1.1 2499, y 1.1 4998"}},
		{"the last of a partition at once", func(m *Proposer, _ *fakeLog) {
			put(m, "x", 1, 1, 5, false)
			time.Sleep(time.Millisecond)
			put(m, "x", 1, 1, 6, false)
			put(m, "x", 1, 1, 0, true)
		}, []string{"0s: x 1.1 5", "1ms: x 1.1 6 done"}},
		{"no leader for a while", func(m *Proposer, l *fakeLog) {
			l.leaderless.Store(true)
			put(m, "x", 1, 1, 5, false)
			put(m, "y", 1, 1, 1, false)
			put(m, "z", 1, 1, 7, false)
			time.Sleep(time.Second)
			put(m, "x", 1, 1, 6, false) // newer
			put(m, "y", 1, 2, 0, false) // a new generation
			time.Sleep(time.Second)
			l.leaderless.Store(false)
		}, []string{"4s: x 1.1 6, y 1.2 0, z 1.1 7"}},
		{"the log begins anew", func(m *Proposer, _ *fakeLog) {
			put(m, "x", 1, 1, 5, false)
			put(m, "y", 1, 1, 1, true)
			time.Sleep(2 * time.Second)
			put(m, "x", 1, 1, 6, false)
			put(m, "x", 1, 1, 7, false) // newer than what the old log accepted
			m.ResendCommitted()
		}, []string{"0s: x 1.1 5", "0s: y 1.1 1 done", "2s: x 1.1 6", "3s: x 1.1 7, y 1.1 1 done"}},
		{"settled", func(m *Proposer, _ *fakeLog) {
			put(m, "x", 1, 1, 5, false)
			time.Sleep(300 * time.Millisecond)
			put(m, "x", 1, 1, 6, false)
			m.Flush(context.Background())
		}, []string{"0s: x 1.1 5", "300ms: x 1.1 6"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &fakeLog{startedAt: time.Now()}
			m := NewProposer(l.propose, nil, slog.New(slog.DiscardHandler))
			ctx, stop := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() { defer close(done); m.Run(ctx) }() // runs until stop
			tt.do(m, l)
			time.Sleep(5 * time.Second)
			stop()
			<-done
			if !slices.Equal(l.proposals, tt.want) {
				t.Errorf("%s:\n got %q\nwant %q", tt.name, l.proposals, tt.want)
			}
		})
	}
}
