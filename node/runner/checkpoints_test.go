package runner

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
)

// fakeLog notes the checkpoints that are proposed.
type fakeLog struct {
	begun time.Time
	dead  atomic.Bool
	lines []string // "time: partition claim.gen next, …"
}

func (l *fakeLog) propose(_ context.Context, c consensus.Command) error {
	if l.dead.Load() {
		time.Sleep(3 * time.Second) // as long as Propose looks for a leader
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
	l.lines = append(l.lines, fmt.Sprintf("%v: %s", time.Since(l.begun), strings.Join(line, ", ")))
	return nil
}

func TestCheckpointsGoToTheLogOnceASecond(t *testing.T) {
	put := func(m *checkpoints, partition string, claim, gen, next uint64, done bool) {
		c := consensus.Claim{Role: "tap", Partition: partition, Number: claim, Gen: gen}
		x := checkpointOf(Key{"p", "tap"}, c, next, nil)
		x.Done = done
		m.add(x)
		synctest.Wait() // without it, run wakes at any point between two calls
	}
	for _, tt := range []struct {
		name string
		do   func(*checkpoints, *fakeLog)
		want []string
	}{
		{"the newest of each", func(m *checkpoints, _ *fakeLog) {
			for i := range uint64(2500) { // one a millisecond
				put(m, "x", 1, 1, i, false)
				put(m, "y", 1, 1, 2*i, false)
				time.Sleep(time.Millisecond)
				synctest.Wait()
			}
		}, []string{"0s: x 1.1 0", "1s: x 1.1 999, y 1.1 1998", "2s: x 1.1 1999, y 1.1 3998", "3s: x 1.1 2499, y 1.1 4998"}},
		{"the last of a partition at once", func(m *checkpoints, _ *fakeLog) {
			put(m, "x", 1, 1, 5, false)
			time.Sleep(time.Millisecond)
			put(m, "x", 1, 1, 6, false)
			put(m, "x", 1, 1, 0, true)
		}, []string{"0s: x 1.1 5", "1ms: x 1.1 6 done"}},
		{"no leader for a while", func(m *checkpoints, l *fakeLog) {
			l.dead.Store(true)
			put(m, "x", 1, 1, 5, false)
			put(m, "y", 1, 1, 1, false)
			put(m, "z", 1, 1, 7, false)
			time.Sleep(time.Second)
			put(m, "x", 1, 1, 6, false) // newer
			put(m, "y", 1, 2, 0, false) // it began again
			time.Sleep(time.Second)
			l.dead.Store(false)
		}, []string{"4s: x 1.1 6, y 1.2 0, z 1.1 7"}},
		{"the log begins anew", func(m *checkpoints, _ *fakeLog) {
			put(m, "x", 1, 1, 5, false)
			put(m, "y", 1, 1, 1, true)
			time.Sleep(2 * time.Second)
			put(m, "x", 1, 1, 6, false)
			put(m, "x", 1, 1, 7, false) // newer than what the old log took
			m.resend()
		}, []string{"0s: x 1.1 5", "0s: y 1.1 1 done", "2s: x 1.1 6", "3s: x 1.1 7, y 1.1 1 done"}},
		{"settled", func(m *checkpoints, _ *fakeLog) {
			put(m, "x", 1, 1, 5, false)
			time.Sleep(300 * time.Millisecond)
			put(m, "x", 1, 1, 6, false)
			m.save(context.Background())
		}, []string{"0s: x 1.1 5", "300ms: x 1.1 6"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &fakeLog{begun: time.Now()}
			m := newCheckpoints(l.propose, slog.New(slog.DiscardHandler))
			ctx, stop := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() { defer close(done); m.run(ctx) }() // ended by stop
			tt.do(m, l)
			time.Sleep(5 * time.Second)
			stop()
			<-done
			if !slices.Equal(l.lines, tt.want) {
				t.Errorf("%s:\n got %q\nwant %q", tt.name, l.lines, tt.want)
			}
		})
	}
}
