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

// serveTable serves a table on l until the test ends. add adds operations to the table.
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

// socket serves a table on a Unix socket until the test ends.
func socket(t *testing.T, add func(*Table)) (addr string) {
	t.Helper()
	path := socketPath(t)
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	serveTable(t, l, Config{Source: source{}}, add)
	return "unix:" + path
}

// echo is what the operations of these tests take and answer.
type echo struct {
	Text string `json:"text"`
}

type echoIn struct {
	Name string `path:"name"`
	Body echo
}

func addEchoes(t *Table) {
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

func TestDo(t *testing.T) {
	addr := socket(t, addEchoes)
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
		refused, _ := errors.AsType[*Error](err)
		if refused == nil || refused.Status != tt.status || refused.Exit != tt.exit || !strings.HasPrefix(refused.Text, tt.text) {
			t.Errorf("%s: %#v, want %d, %q with exit code %d", tt.route, err, tt.status, tt.text, tt.exit)
		}
	}
}

// countIn is a body that is counted. Fail is why that fails at the end.
type countIn struct {
	Fail string `query:"fail"`
	Feed
}

// count tells the number of bytes of each read.
func count(_ context.Context, in *countIn, tell func(...int) error) error {
	b := make([]byte, 1<<10)
	for {
		n, err := in.Read(b)
		if n > 0 {
			if err := tell(n); err != nil {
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

// The answer comes while the body does. A failure is told before and after the first value.
func TestStream(t *testing.T) {
	addr := socket(t, func(t *Table) { AddStream(t, RightSubmit, "POST /v1/count", "Count", count) })
	body, feed := io.Pipe()
	go func() { _, _ = feed.Write([]byte("hello")) }() // ended by the first read
	sum := 0
	err := Stream(t.Context(), addr, "POST /v1/count", body, func(b json.RawMessage) error {
		var n int
		if _, err := fmt.Sscan(string(b), &n); err != nil {
			return err
		}
		if sum += n; sum == 5 { // only now comes the rest
			go func() { _, _ = feed.Write([]byte("world!")); feed.Close() }() // ended by the next read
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

// A client that goes away ends the operation, whether or not its body had ended. A client misses a node that goes away.
func TestStreamBroken(t *testing.T) {
	begun, ended := make(chan struct{}), make(chan struct{})
	addr := socket(t, func(t *Table) {
		AddStream(t, RightSubmit, "POST /v1/wait", "Wait", func(ctx context.Context, in *countIn, tell func(...string) error) error {
			begun <- struct{}{}
			defer func() { ended <- struct{}{} }()
			if _, err := io.Copy(io.Discard, in); err != nil {
				return err
			}
			if err := tell(); err != nil {
				return err
			}
			<-ctx.Done()
			return ctx.Err()
		})
		AddStream(t, RightSubmit, "POST /v1/hang-up", "Hang up", func(_ context.Context, _ *struct{}, tell func(...string) error) error {
			_ = tell("one")
			panic(http.ErrAbortHandler)
		})
	})
	for _, body := range []io.Reader{nil, &endless{}} {
		ctx, cancel := context.WithCancel(t.Context())
		go func() { <-begun; cancel() }() // ended by the operation
		if err := Stream(ctx, addr, "POST /v1/wait", body, func(json.RawMessage) error { return nil }); !errors.Is(err, context.Canceled) {
			t.Errorf("given up: %v", err)
		}
		<-ended
	}
	got := 0
	if err := Stream(t.Context(), addr, "POST /v1/hang-up", nil, func(json.RawMessage) error { got++; return nil }); !isUnreachable(err) || got != 1 {
		t.Errorf("the node went away: %d answers, %v", got, err)
	}
}

// endless is a body without an end that takes its time.
type endless struct{}

func (*endless) Read(b []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return len(b), nil
}
