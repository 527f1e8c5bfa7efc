package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// serveTable serves a Table on l until the test ends. It calls add to register extra routes.
func serveTable(t *testing.T, l net.Listener, cfg Config, add func(*Table)) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	table := NewTable(ctx, cfg)
	add(table)
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, l, table) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
}

// serveOnSocket serves a Table on a Unix socket until the test ends, and returns its address.
func serveOnSocket(t *testing.T, add func(*Table)) (addr string) {
	t.Helper()
	path := socketPath(t)
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	serveTable(t, l, Config{Source: fixedSource{}}, add)
	return "unix:" + path
}

// echo is the request and response body of the test operations.
type echo struct {
	Text string `json:"text"`
}

type echoIn struct {
	Name string `path:"name"`
	Body echo
}

func addEchoRoute(t *Table) {
	Add(t, RightSubmit, "POST /v1/echo/{name}", "Echo", func(_ context.Context, in *echoIn) (*Answer[echo], error) {
		switch in.Name {
		case "busy":
			return nil, fmt.Errorf("wrapped: %w", Errorf(http.StatusServiceUnavailable, 75, "there is no leader: try again"))
		case "bug":
			return nil, errors.New("something else")
		}
		return Reply(echo{in.Name + " " + in.Body.Text}, nil)
	})
}

func TestDoRoundTripsValuesAndErrors(t *testing.T) {
	addr := serveOnSocket(t, addEchoRoute)
	var out echo
	for _, name := range []string{"a", "..", "a/b ?&=#%+ü", "."} {
		if err := Do(t.Context(), addr, Path("POST /v1/echo/%s", name), echo{"<hello>"}, &out); err != nil || out.Text != name+" <hello>" {
			t.Errorf("%s: %+v, %v", name, out, err)
		}
	}
	for _, tt := range []struct {
		route, text  string
		in           any
		status, exit int
	}{
		{"POST /v1/echo/busy", "there is no leader: try again", echo{}, 503, 75},
		{"POST /v1/echo/bug", "something else", echo{}, 500, 1},
		{"POST /v1/echo/a", "body.texts: unexpected property", map[string]string{"text": "", "texts": "x"}, 422, 2},
		{"POST /v1/echo/a", "body: expected object", []int{1}, 422, 2},
		{"POST /v1/echo/a", "request body is too large", echo{strings.Repeat("x", 2*DocBytesMax)}, 413, 2},
		{"POST /v1/echo/a?b=c", "query.b: unknown query parameter", echo{}, 422, 2},
		{"POST /v1/none", "there is no POST /v1/none: GET /openapi.json", echo{}, 404, 2},
	} {
		err := Do(t.Context(), addr, tt.route, tt.in, &out)
		apiErr, _ := errors.AsType[*Error](err)
		if apiErr == nil || apiErr.Status != tt.status || apiErr.Exit != tt.exit || !strings.HasPrefix(apiErr.Text, tt.text) {
			t.Errorf("%s: %#v, want %d, %q with exit code %d", tt.route, err, tt.status, tt.text, tt.exit)
		}
	}
}

// countIn is the input of countBytes. If Fail is set, the operation fails with that text at the end of the body.
type countIn struct {
	Fail string `query:"fail"`
	Feed
}

// countBytes reads the request body, and sends the number of bytes in each read.
func countBytes(_ context.Context, in *countIn, send func(...int) error) error {
	b := make([]byte, 1<<10)
	for {
		n, err := in.Read(b)
		if n > 0 {
			if err := send(n); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF) && in.Fail != "":
			return Errorf(http.StatusConflict, 75, "no: %s", in.Fail)
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
	}
}

// The response streams while the request body is still being sent. An error reaches the client both before and after
// the first value.
func TestStreamIsFullDuplex(t *testing.T) {
	addr := serveOnSocket(t, func(t *Table) { AddStream(t, RightSubmit, "POST /v1/count", "Count", countBytes) })
	body, feed := io.Pipe()
	go func() { _, _ = feed.Write([]byte("hello")) }() // exits after the first read
	sum := 0
	err := Stream(t.Context(), addr, "POST /v1/count", body, func(b json.RawMessage) error {
		var n int
		if _, err := fmt.Sscan(string(b), &n); err != nil {
			return err
		}
		if sum += n; sum == 5 { // send the rest only after the first response
			go func() { _, _ = feed.Write([]byte("world!")); feed.Close() }() // exits after the next read
		}
		return nil
	})
	if err != nil || sum != 11 {
		t.Errorf("counted %d, %v", sum, err)
	}
	for _, text := range []string{"", "some"} {
		err := Stream(t.Context(), addr, Path("POST /v1/count?fail=%s", "a&b"), strings.NewReader(text), func(json.RawMessage) error { return nil })
		if e, ok := errors.AsType[*Error](err); !ok || e.Exit != 75 || e.Status != http.StatusConflict || e.Text != "no: a&b" {
			t.Errorf("a failure after %q: %v", text, err)
		}
	}
	if err := Stream(t.Context(), addr+"x", "POST /v1/count", nil, nil); !isUnreachable(err) {
		t.Errorf("nobody: %v", err)
	}
}

func isUnreachable(err error) bool {
	_, ok := errors.AsType[*UnreachableError](err)
	return ok
}

// A client's disconnect cancels the operation, whether or not the request body was complete. A server's disconnect is
// reported to the client as an UnreachableError.
func TestStreamDetectsDisconnects(t *testing.T) {
	started, finished := make(chan struct{}), make(chan struct{})
	addr := serveOnSocket(t, func(t *Table) {
		AddStream(t, RightSubmit, "POST /v1/wait", "Wait", func(ctx context.Context, in *countIn, send func(...string) error) error {
			started <- struct{}{}
			defer func() { finished <- struct{}{} }()
			if _, err := io.Copy(io.Discard, in); err != nil {
				return err
			}
			if err := send(); err != nil {
				return err
			}
			<-ctx.Done()
			return ctx.Err()
		})
		AddStream(t, RightSubmit, "POST /v1/hang-up", "Hang up", func(_ context.Context, _ *struct{}, send func(...string) error) error {
			_ = send("one")
			panic(http.ErrAbortHandler)
		})
	})
	for _, body := range []io.Reader{nil, &endlessReader{}} {
		ctx, cancel := context.WithCancel(t.Context())
		go func() { <-started; cancel() }() // exits once the operation starts
		if err := Stream(ctx, addr, "POST /v1/wait", body, func(json.RawMessage) error { return nil }); !errors.Is(err, context.Canceled) {
			t.Errorf("given up: %v", err)
		}
		<-finished
	}
	got := 0
	if err := Stream(t.Context(), addr, "POST /v1/hang-up", nil, func(json.RawMessage) error { got++; return nil }); !isUnreachable(err) || got != 1 {
		t.Errorf("the node went away: %d answers, %v", got, err)
	}
}

// endlessReader is a slow request body that never ends.
type endlessReader struct{}

func (*endlessReader) Read(b []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return len(b), nil
}
