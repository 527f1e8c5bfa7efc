package api

import (
	"context"
	"errors"
	"log/slog"
	"testing"
)

// A client that waits for a job or a run must learn that it can ask another node.
func TestNodeStopsDuringARequest(t *testing.T) {
	path := socketPath(t)
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	table := NewTable(ctx, Config{Source: source{}, Log: slog.New(slog.DiscardHandler)})
	Add(table, RightRead, "GET /v1/wait", "Wait", func(ctx context.Context, _ *struct{}) (*struct{}, error) {
		stop()
		<-ctx.Done()
		return nil, context.Cause(ctx)
	})
	served := make(chan error, 1)
	go func() { served <- Serve(ctx, l, table) }()
	err = Do(t.Context(), "unix:"+path, "GET /v1/wait", nil, nil)
	if refused, _ := errors.AsType[*Error](err); refused == nil || !refused.Temporary() {
		t.Errorf("got %v, want %v", err, ErrLeft)
	}
	stop()
	if err := <-served; err != nil {
		t.Error(err)
	}
}
