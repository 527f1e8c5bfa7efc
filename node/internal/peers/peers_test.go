package peers

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/stream/mux"
)

// A node rejects calls above its concurrency limit instead of queueing them.
func TestCallsAboveLimitAreRejected(t *testing.T) {
	tier.Slow(t)
	ps := New(Config{Log: slog.New(slog.DiscardHandler)})
	handle := ps.Handle(map[string]Answer{"wait": func(ctx context.Context, _ json.RawMessage, _ func(any) error) error {
		<-ctx.Done()
		return nil
	}})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{}, maxShortCalls)
	ask := func() net.Conn {
		ours, theirs := net.Pipe()
		go func() { // stopped by cancel
			handle(ctx, mux.Peer{ID: "p"}, theirs)
			theirs.Close()
			done <- struct{}{}
		}()
		if err := json.NewEncoder(ours).Encode(callRequest{Name: "wait"}); err != nil {
			t.Fatal(err)
		}
		return ours
	}
	conns := make([]net.Conn, 0, maxShortCalls+1)
	for range maxShortCalls + 1 {
		conns = append(conns, ask())
	}
	var a callResponse
	i := -1
	for began := time.Now(); i < 0 && time.Since(began) < time.Minute; {
		i = slices.IndexFunc(conns, func(c net.Conn) bool { // only the rejected call gets a response
			_ = c.SetReadDeadline(time.Now().Add(time.Second / maxShortCalls))
			return json.NewDecoder(c).Decode(&a) == nil
		})
	}
	if i < 0 || a.Error == nil || a.Error.Exit != 75 {
		t.Errorf("none was refused: %v", a.Error)
	}
	cancel()
	for range maxShortCalls + 1 {
		<-done
	}
}
