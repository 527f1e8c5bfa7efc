package runmonitor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"weir/node/api"
)

// TestWatchExitConditions runs Watch against a source that returns one of the listed states every second. The state
// "down" makes the poll fail, and the last state repeats.
func TestWatchExitConditions(t *testing.T) {
	boom := errors.New("boom")
	const eventDelay = 1500 * time.Millisecond // until the interrupt, the exit of the nodes, or the log change
	for _, tt := range []struct {
		name        string
		states      []string
		handlerErrs map[string]error // what the status handler returns, by pipeline state
		event       string
		ready       bool
		state       string
		err         error
		took        time.Duration
	}{
		{name: "finished", states: []string{"down", "", "running", "finished"}, state: "finished", took: 4 * time.Second},
		{name: "failed at once", states: []string{"failed"}, ready: true, state: "failed"},
		{name: "an earlier failure", states: []string{"failed", "finished"}, handlerErrs: map[string]error{"failed": ErrKeepWatching}, state: "finished", took: 2 * time.Second},
		{name: "the look is done", states: []string{"running"}, handlerErrs: map[string]error{"running": ErrDone}, took: time.Second},
		{name: "the look fails", states: []string{"finished"}, handlerErrs: map[string]error{"finished": boom}, err: boom, took: time.Second},
		{name: "the nodes end", states: []string{"running"}, event: "end", err: ErrStoppedEarly, took: eventDelay},
		{name: "an interrupt stops", states: []string{"running"}, event: "stop", err: ErrStoppedEarly, took: eventDelay},
		{name: "an interrupt drains", states: []string{"running", "running", "finished"}, event: "drain", state: "finished", took: eventDelay + time.Second},
		{name: "the log changes", states: []string{"running", "finished"}, event: "change", state: "finished", took: eventDelay + pollDelayAfterChange},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, interrupt := context.WithCancel(t.Context())
				defer interrupt()
				happened := make(chan struct{})
				defer time.AfterFunc(eventDelay, func() { close(happened) }).Stop()
				polls := 0
				src := StatusSource{Ready: tt.ready, Pause: func(time.Duration) time.Duration { return time.Second }}
				src.Status = func(ctx context.Context) (api.Status, error) {
					polls++
					state := tt.states[min(polls, len(tt.states))-1]
					if state == "down" {
						return api.Status{}, errors.New("not up yet")
					}
					return api.Status{Pipelines: []api.Pipeline{{Name: "other", State: "failed"}, {Name: "p", State: state}}}, ctx.Err()
				}
				switch tt.event {
				case "end":
					src.Ended = happened
				case "change":
					src.Changed = func() <-chan struct{} { return happened }
				case "stop", "drain":
					time.AfterFunc(eventDelay, interrupt)
					src.Drain = func() bool { return tt.event == "drain" }
				}
				start := time.Now()
				p, err := Watch(ctx, src, "p", func(st api.Status) error { return tt.handlerErrs[PipelineOf(st, "p").State] })
				if took := time.Since(start); p.State != tt.state || !errors.Is(err, tt.err) || took != tt.took {
					t.Errorf("got %q, %v after %v; want %q, %v after %v", p.State, err, took, tt.state, tt.err, tt.took)
				}
			})
		})
	}
}
