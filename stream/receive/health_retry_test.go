package receive

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/failure/health"
	"weir/stream"
	"weir/stream/sinkhandler"
)

func TestStartedRecordWithOneAttemptRunsOnce(t *testing.T) {
	const records = 200
	for _, c := range []struct{ nodes, broken int }{{3, 1}, {3, 3}, {1, 1}} {
		onBothEdges(t, fmt.Sprint(c), c.nodes, func(t *testing.T, hr *healthRig) {
			hr.startWorkers(1, func(node, _ int) error { return errIf(node < c.broken, health.MarkWorkStarted(errNoProgram)) })
			_, stopped := hr.run(&intervalReader{numberedReader{n: records}, 50 * time.Millisecond})
			if (stopped != "") != (c.broken == c.nodes) || stopped == "" && len(hr.done)+len(hr.dead.stored) != records {
				t.Errorf("%d records and %d letters; stopped: %q", len(hr.done), len(hr.dead.stored), stopped)
			}
			for n, runs := range hr.runs {
				if runs != 1 {
					t.Fatalf("record %d ran %d times", n, runs)
				}
			}
		})
	}
}

func TestBackoffAppliesOnlyToSharedFaults(t *testing.T) {
	for _, broken := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			hr := newHealthRig(t, 3, false)
			var tries []time.Time
			hr.startWorkers(3, func(int, int) error {
				tries = append(tries, time.Now())
				return errIf(len(tries) <= broken, errNoModel)
			})
			hr.run(&intervalReader{numberedReader{n: 1}, time.Second + 7*time.Millisecond})
			took := tries[len(tries)-1].Sub(tries[0])
			if broken == 1 && took > 10*time.Millisecond || broken == 3 && took < 3*(stream.Backoff{}).OrDefault().Min {
				t.Errorf("with %d broken nodes, %d tries took %v", broken, len(tries), took)
			}
		})
	}
}

// stuckSink is a sink whose first call of one method takes a minute.
type stuckSink struct {
	memorySink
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

func (s *stuckSink) Write(ctx context.Context, _ []stream.Record, _ stream.Seen) error {
	s.call("Write")
	if ctx.Err() == nil {
		s.stored = append(s.stored, time.Now())
	}
	return ctx.Err()
}

// Another sender has ejected the node. The record is stored by its next delivery, although it has only one attempt.
func TestAbandonedBatchIsNotWrittenAndCostsNoAttempt(t *testing.T) {
	for _, method := range []string{"Load", "Write"} {
		onBothEdges(t, method, 1, func(t *testing.T, hr *healthRig) {
			sink := &stuckSink{stuck: method}
			h := sinkhandler.New(sinkhandler.Config{Sink: sink})
			hr.linkNode(0, hr.inlet(InletConfig{Role: "work", Handler: h, Serial: true, Attempts: 1, Dead: hr.dead.Dead}))
			returns := time.Now().Add(time.Minute)
			time.AfterFunc(time.Second, h.WriteTimer().Abandon)
			_, stopped := hr.run(&numberedReader{n: 1})
			if stopped != "" || len(hr.dead.stored) > 0 || len(sink.stored) != 1 || !sink.stored[0].After(returns) {
				t.Errorf("stored at %v, with %d letters; stopped: %q", sink.stored, len(hr.dead.stored), stopped)
			}
		})
	}
}
