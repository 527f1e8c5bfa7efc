package cli

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/run/runmonitor"
	"weir/node/api"
)

// An endingNode is a fake node whose pipeline reaches a final state after a delay.
type endingNode struct {
	after       time.Duration
	state       api.Pipeline
	err         error // what Run returns
	stopAt      time.Duration
	startedAt   time.Time
	running     bool
	statusCalls int
}

func (n *endingNode) Run(ctx context.Context) error {
	n.running = true
	defer func() { n.running = false }()
	var stop <-chan time.Time
	if n.stopAt > 0 {
		stop = time.After(n.stopAt)
	}
	select {
	case <-ctx.Done():
	case <-stop:
	}
	return n.err
}

func (n *endingNode) Status(context.Context) (api.Status, error) {
	n.statusCalls++
	if n.statusCalls == 1 {
		return api.Status{}, errors.New("not up yet")
	}
	p := api.Pipeline{Name: "p", State: "running"}
	if time.Since(n.startedAt) >= n.after {
		p = n.state
		p.Name = "p"
	}
	return api.Status{Pipelines: []api.Pipeline{p}}, nil
}

func TestRunToEnd(t *testing.T) {
	boom := errors.New("mux: boom")
	tests := []struct {
		name      string
		node      endingNode
		interrupt time.Duration
		code      int
		text      string
		took      time.Duration
	}{
		{name: "finished", node: endingNode{after: time.Second, state: api.Pipeline{State: "finished"}}, took: time.Second},
		{name: "failed", node: endingNode{after: time.Second, state: api.Pipeline{State: "failed", Reason: "grep: exit 2", ExitCode: 2}},
			code: 2, text: "grep: exit 2", took: time.Second},
		{name: "reader gone", node: endingNode{state: api.Pipeline{State: "failed", Reason: "x", ExitCode: exitcode.BrokenPipe}},
			code: exitcode.BrokenPipe, text: "exit", took: 2 * time.Millisecond},
		{name: "the node breaks", node: endingNode{after: time.Hour, stopAt: time.Minute, err: boom}, code: exitcode.Failed, text: "mux: boom", took: time.Minute},
		{name: "interrupted", node: endingNode{after: time.Hour}, interrupt: time.Second, code: exitcode.Interrupted, text: "exit", took: time.Second},
		{name: "finished, then it breaks", node: endingNode{state: api.Pipeline{State: "finished"}, err: boom}, code: exitcode.Failed, text: "mux: boom", took: 2 * time.Millisecond},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := &tt.node
				n.startedAt = time.Now()
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				if tt.interrupt > 0 {
					time.AfterFunc(tt.interrupt, func() { cancel(exitcode.ErrInterrupted) })
				}
				err := attachExitCode(runmonitor.RunToEnd(ctx, n, "p", 20*time.Millisecond, nil))
				code, text := exitcode.OK, ""
				var coded *exitcode.Error
				if errors.As(err, &coded) {
					code, text = coded.Code, coded.Error()
				}
				if code != tt.code || text != tt.text {
					t.Errorf("ended with %d, %q; want %d, %q", code, text, tt.code, tt.text)
				}
				if n.running {
					t.Error("the node still runs")
				}
				if took := time.Since(n.startedAt); took < tt.took || took > tt.took+tt.took/50 {
					t.Errorf("took %s, want %s, or up to 2 %% more", took, tt.took)
				}
			})
		})
	}
}
