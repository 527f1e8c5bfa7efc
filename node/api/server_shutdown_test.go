package api

import (
	"context"
	"errors"
	"log/slog"
	"testing"
)

// If a node stops while a client waits for a job or a run, the error must show that the client can retry on another
// node.
func TestShutdownFailsRequestsWithTemporaryError(t *testing.T) {
	path := socketPath(t)
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	table := NewTable(ctx, Config{Source: fixedSource{}, Log: slog.New(slog.DiscardHandler)})
	Add(table, RightRead, "GET /v1/wait", "Wait", func(ctx context.Context, _ *struct{}) (*struct{}, error) {
		stop()
		<-ctx.Done()
		return nil, context.Cause(ctx)
	})
	served := make(chan error, 1)
	go func() { served <- Serve(ctx, l, table) }()
	err = Do(t.Context(), "unix:"+path, "GET /v1/wait", nil, nil)
	if apiErr, _ := errors.AsType[*Error](err); apiErr == nil || !apiErr.Temporary() {
		t.Errorf("got %v, want %v", err, ErrLeft)
	}
	stop()
	if err := <-served; err != nil {
		t.Error(err)
	}
}
