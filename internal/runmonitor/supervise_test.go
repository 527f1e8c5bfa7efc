package runmonitor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"weir/node/api"
)

// Each case has a place that gives a status every second. The state "down" fails, and the last state repeats.
func TestWatch(t *testing.T) {
	boom := errors.New("boom")
	const event = 1500 * time.Millisecond // of the interrupt, the end of the nodes, or the change in the log
	for _, tt := range []struct {
		name     string
		states   []string
		verdicts map[string]error // of the look, by state
		happens  string
		ready    bool
		state    string
		err      error
		took     time.Duration
	}{
		{name: "finished", states: []string{"down", "", "running", "finished"}, state: "finished", took: 4 * time.Second},
		{name: "failed at once", states: []string{"failed"}, ready: true, state: "failed"},
		{name: "an earlier failure", states: []string{"failed", "finished"}, verdicts: map[string]error{"failed": ErrKeepWatching}, state: "finished", took: 2 * time.Second},
		{name: "the look is done", states: []string{"running"}, verdicts: map[string]error{"running": ErrDone}, took: time.Second},
		{name: "the look fails", states: []string{"finished"}, verdicts: map[string]error{"finished": boom}, err: boom, took: time.Second},
		{name: "the nodes end", states: []string{"running"}, happens: "end", err: ErrStoppedEarly, took: event},
		{name: "an interrupt stops", states: []string{"running"}, happens: "stop", err: ErrStoppedEarly, took: event},
		{name: "an interrupt drains", states: []string{"running", "running", "finished"}, happens: "drain", state: "finished", took: event + time.Second},
		{name: "the log changes", states: []string{"running", "finished"}, happens: "change", state: "finished", took: event + settleWait},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, interrupt := context.WithCancel(t.Context())
				defer interrupt()
				happened := make(chan struct{})
				defer time.AfterFunc(event, func() { close(happened) }).Stop()
				asked := 0
				at := StatusSource{Ready: tt.ready, Pause: func(time.Duration) time.Duration { return time.Second }}
				at.Status = func(ctx context.Context) (api.Status, error) {
					asked++
					state := tt.states[min(asked, len(tt.states))-1]
					if state == "down" {
						return api.Status{}, errors.New("not up yet")
					}
					return api.Status{Pipelines: []api.Pipeline{{Name: "other", State: "failed"}, {Name: "p", State: state}}}, ctx.Err()
				}
				switch tt.happens {
				case "end":
					at.Ended = happened
				case "change":
					at.Changed = func() <-chan struct{} { return happened }
				case "stop", "drain":
					time.AfterFunc(event, interrupt)
					at.Drain = func() bool { return tt.happens == "drain" }
				}
				began := time.Now()
				p, err := Watch(ctx, at, "p", func(st api.Status) error { return tt.verdicts[PipelineOf(st, "p").State] })
				if took := time.Since(began); p.State != tt.state || !errors.Is(err, tt.err) || took != tt.took {
					t.Errorf("got %q, %v after %v; want %q, %v after %v", p.State, err, took, tt.state, tt.err, tt.took)
				}
			})
		})
	}
}
