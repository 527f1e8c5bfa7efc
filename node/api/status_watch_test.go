package api

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// idleListener is a listener to which nobody connects.
type idleListener struct {
	closed chan struct{}
	once   sync.Once
}

func (l *idleListener) Addr() net.Addr { return &net.UnixAddr{Name: "idle", Net: "unix"} }

func (l *idleListener) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

func (l *idleListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// stateSource has one pipeline in the given state. Like a node, it fails if the context is done.
type stateSource string

func (s stateSource) Status(ctx context.Context) (Status, error) {
	return Status{Pipelines: []Pipeline{{Name: "p", State: string(s)}}}, ctx.Err()
}

// pollStatus requests the status as the web page does, over TCP and without a token, and returns the body of the response.
func pollStatus(ctx context.Context, table *Table, watch bool) string {
	ctx = context.WithValue(ctx, http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	response := httptest.NewRecorder()
	table.mux.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint("/v1/status?watch=", watch), nil))
	return response.Body.String()
}

func TestStoppingNodeShowsWatchersTheEndOfItsRun(t *testing.T) {
	for name, c := range map[string]struct {
		state      string
		watch      bool
		sincePoll  time.Duration
		wantLinger time.Duration
	}{
		"finished":         {"finished", true, time.Second, finalStatusLinger},
		"failed":           {"failed", true, time.Second, finalStatusLinger},
		"interrupted":      {"running", true, time.Second, 0},
		"no watcher":       {"finished", false, time.Second, 0},
		"watcher has left": {"finished", true, time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				table := NewTable(ctx, Config{Source: stateSource(c.state), Log: slog.New(slog.DiscardHandler)})
				served := make(chan error, 1)
				go func() { served <- Serve(ctx, &idleListener{closed: make(chan struct{})}, table) }()
				pollStatus(ctx, table, c.watch)
				time.Sleep(c.sincePoll) // virtual time
				stoppedAt := time.Now()
				stop()
				synctest.Wait()
				if body := pollStatus(ctx, table, true); !strings.Contains(body, `"state":"`+c.state+`"`) {
					t.Errorf("after the stop, a watcher gets %s, want the state %s", body, c.state)
				}
				if err := <-served; err != nil || time.Since(stoppedAt) != c.wantLinger {
					t.Errorf("the server stopped after %v with %v, want after %v", time.Since(stoppedAt), err, c.wantLinger)
				}
			})
		})
	}
}
