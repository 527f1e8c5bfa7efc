package node

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker"
	"weir/internal/worker/workerconfig"
	"weir/node/api"
	"weir/node/sink"
	"weir/stream"
)

// pipeListener accepts connections in memory, so that HTTP works in virtual time.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error   { return nil }
func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	l <- theirs
	return ours, nil
}

// statusFunc returns the HTTP status for a record, given the time since the first request.
type statusFunc func(body string, since time.Duration) int

// runAgainstEndpoint sends 50 records to an HTTP endpoint for 40 s, through a role or a sink with default settings. It
// returns how many the endpoint accepted, how many became dead letters, and what the cluster status reports.
func runAgainstEndpoint(t *testing.T, asSink bool, status statusFunc) (accepted, dead int, statusText string) {
	graph := "tap -> api -> out"
	if asSink {
		graph = "tap -> api"
	}
	withCluster(t, graph, func(t *testing.T, c *testCluster) {
		l, took := make(pipeListener), new(atomic.Int32)
		first := sync.OnceValue(time.Now)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			code := status(string(body), time.Since(first()))
			if w.WriteHeader(code); code == http.StatusOK {
				took.Add(1)
			} else {
				fmt.Fprint(w, "Cannot POST ", r.URL.Path)
			}
		})}
		go func() { _ = server.Serve(l) }() // stopped when the server is closed
		usual := http.DefaultTransport
		http.DefaultTransport = &http.Transport{DialContext: l.dial}
		roles := []Role{{Name: "api"}}
		var err error
		if asSink {
			roles[0].Sink, err = sink.HTTP(sink.HTTPConfig{URL: "http://127.0.0.1/c4nary", Attempts: stream.AttemptsDefault})
		} else {
			roles[0].Handler, err = worker.HTTP(workerconfig.HTTPConfig{URL: "http://127.0.0.1/c4nary"})
			roles = append(roles, Role{Name: "out", Sink: newCountingSink()})
		}
		if http.DefaultTransport = usual; err != nil {
			t.Fatal(err)
		}
		_, stop := c.addNode(Role{Name: "tap", Tap: numberedTap{50}}, enableDeadLetters, func(cfg *Config) {
			cfg.Roles, cfg.DataDir = append(cfg.Roles, roles...), t.TempDir()
		})
		time.Sleep(40 * time.Second) // virtual time
		st := c.waitFor("a status", func(st api.Status) bool { return len(st.Pipelines) == 1 })
		for _, d := range st.Pipelines[0].Dead {
			dead += int(d.Letters)
		}
		accepted, statusText = int(took.Load()), fmt.Sprintf("%+v", st)
		stop()
		close(l)
		_ = server.Close()
	})
	return accepted, dead, statusText
}

// An endpoint's outage loses no records, and a record that the endpoint rejects does not block the run.
func TestEndpointFailuresLoseNoRecords(t *testing.T) {
	tier.Slow(t)
	when := func(status int, f func(string, time.Duration) bool) statusFunc {
		return func(body string, since time.Duration) int {
			if f(body, since) {
				return status
			}
			return http.StatusOK
		}
	}
	for name, tc := range map[string]struct {
		status      statusFunc
		taken, dead int
	}{
		"502 for 3 s":       {when(502, func(_ string, d time.Duration) bool { return d <= 3*time.Second }), 50, 0},
		"404 for 20 s":      {when(404, func(_ string, d time.Duration) bool { return d <= 20*time.Second }), 50, 0},
		"404 for some":      {when(404, func(b string, _ time.Duration) bool { return strings.HasSuffix(b, "0}") }), 45, 5},
		"403 for the last":  {when(403, func(b string, _ time.Duration) bool { return b == `{"id":49}` }), 49, 1},
		"500 for the first": {when(500, func(b string, _ time.Duration) bool { return b == `{"id":0}` }), 49, 1},
		"404 for all":       {when(404, func(string, time.Duration) bool { return true }), 0, 0},
	} {
		for _, asSink := range []bool{false, true} {
			taken, dead, said := runAgainstEndpoint(t, asSink, tc.status)
			if taken != tc.taken || dead != tc.dead || strings.Contains(said, "c4nary") || taken == 0 && !strings.Contains(said, "404 Not Found") {
				t.Errorf("%s, sink %t: %d records taken and %d dead, want %d and %d\n%.900s", name, asSink, taken, dead, tc.taken, tc.dead, said)
			}
		}
	}
}
