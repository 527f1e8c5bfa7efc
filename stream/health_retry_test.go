package stream

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/health"
)

func TestBegunRecordWithOneAttemptRunsOnce(t *testing.T) {
	const records = 200
	for _, c := range []struct{ nodes, broken int }{{3, 1}, {3, 3}, {1, 1}} {
		onBothEdges(t, fmt.Sprint(c), c.nodes, func(t *testing.T, w *ward) {
			w.workers(1, func(node, _ int) error { return errIf(node < c.broken, health.MarkWorkStarted(errNoProgram)) })
			_, stopped := w.run(&dripping{numbers{n: records}, 50 * time.Millisecond})
			if (stopped != "") != (c.broken == c.nodes) || stopped == "" && len(w.done)+len(w.dead.letters) != records {
				t.Errorf("%d records and %d letters; stopped: %q", len(w.done), len(w.dead.letters), stopped)
			}
			for n, runs := range w.runs {
				if runs != 1 {
					t.Fatalf("record %d ran %d times", n, runs)
				}
			}
		})
	}
}

func TestBackoffIsForFaultsThatNodesShare(t *testing.T) {
	for _, broken := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			w := newWard(t, 3, false)
			var tries []time.Time
			w.workers(3, func(int, int) error {
				tries = append(tries, time.Now())
				return errIf(len(tries) <= broken, errNoModel)
			})
			w.run(&dripping{numbers{n: 1}, time.Second + 7*time.Millisecond})
			took := tries[len(tries)-1].Sub(tries[0])
			if broken == 1 && took > 10*time.Millisecond || broken == 3 && took < 3*backoffMinDefault {
				t.Errorf("with %d broken nodes, %d tries took %v", broken, len(tries), took)
			}
		})
	}
}

// stuckSink takes a minute for its first call of one method.
type stuckSink struct {
	memory
	stuck  string
	stored []time.Time
}

func (s *stuckSink) call(method string) {
	if s.stuck == method {
		s.stuck = ""
		time.Sleep(time.Minute)
	}
}

func (s *stuckSink) Load(context.Context, uint64) ([]byte, error) {
	s.call("Load")
	return nil, nil
}

func (s *stuckSink) Write(ctx context.Context, _ []Record, _ Seen) error {
	s.call("Write")
	if ctx.Err() == nil {
		s.stored = append(s.stored, time.Now())
	}
	return ctx.Err()
}

// Another sender has taken the node out. The record is stored by its next delivery, although it has one attempt.
func TestAbandonedBatchIsNotWrittenAndCostsNoAttempt(t *testing.T) {
	for _, method := range []string{"Load", "Write"} {
		onBothEdges(t, method, 1, func(t *testing.T, w *ward) {
			sink := &stuckSink{stuck: method}
			h := NewSinkHandler(SinkHandlerConfig{Sink: sink})
			w.join(0, w.inlet(InletConfig{Role: "work", Handler: h, Serial: true, Attempts: 1, Dead: w.dead.Dead}))
			returns := time.Now().Add(time.Minute)
			time.AfterFunc(time.Second, h.writes.abandon)
			_, stopped := w.run(&numbers{n: 1})
			if stopped != "" || len(w.dead.letters) > 0 || len(sink.stored) != 1 || !sink.stored[0].After(returns) {
				t.Errorf("stored at %v, with %d letters; stopped: %q", sink.stored, len(w.dead.letters), stopped)
			}
		})
	}
}
