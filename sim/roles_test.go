package sim

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"weir/node"
	"weir/node/api"
	"weir/stream"
)

// numbers is a tap of the numbers below n, in one partition.
type numbers struct {
	n          int
	suffix     string          // follows each number
	gap        time.Duration   // before each record
	begin, end <-chan struct{} // if set, it opens when begin is closed, and ends early when end is
}

// noEnd is more records than a test reads.
const noEnd = 1 << 30

func (s numbers) role() node.Role { return node.Role{Name: "tap", Tap: s} }

func (s numbers) Partitions(context.Context) ([]string, error) { return []string{"numbers"}, nil }

func (s numbers) Open(ctx context.Context, _ string, _ stream.Position) (stream.Reader, error) {
	if s.begin != nil {
		select {
		case <-s.begin:
		case <-ctx.Done():
		}
	}
	return &numbersReader{numbers: s}, nil
}

type numbersReader struct {
	numbers
	at int
}

func (r *numbersReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	select {
	case <-r.end:
		r.n = r.at
	default:
	}
	if r.at == r.n {
		return stream.Out{}, nil, io.EOF
	}
	if err := pause(ctx, r.gap); err != nil {
		return stream.Out{}, nil, err
	}
	r.at++
	return stream.Out{Body: fmt.Appendf(nil, "%d%s", r.at-1, r.suffix)}, fmt.Append(nil, r.at), nil
}

func (r *numbersReader) Done(stream.Position, error) {}
func (r *numbersReader) Close() error                { return nil }

// counted returns a role that takes d for a record, counts it and adds its name to it.
func counted(name string, capacity int, d time.Duration, count *atomic.Int64) node.Role {
	return node.Role{Name: name, Capacity: capacity, Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if err := pause(ctx, d); err != nil {
			return err
		}
		count.Add(1)
		return e.Emit(ctx, stream.Out{Body: append(slices.Clone(r.Body), name...)})
	})}
}

func (s *arrivals) role() node.Role { return node.Role{Name: "sink", Sink: s} }

// different is how many different numbers arrived.
func (s *arrivals) different() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.paths)
}

// exactly fails the test unless each number below n arrived once, by this path, and nothing else did.
func (s *arrivals) exactly(t *testing.T, n int, path string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range n {
		if paths := s.paths[fmt.Sprint(i)]; len(paths) != 1 || paths[path] != 1 {
			t.Fatalf("record %d arrived by %v, want once by %q", i, paths, path)
		}
	}
	if len(s.paths) != n {
		t.Fatalf("%d different records, want %d", len(s.paths), n)
	}
}

// shutSink takes nothing.
type shutSink struct{ *arrivals }

func (shutSink) Write(ctx context.Context, _ []stream.Record, _ stream.Seen) error {
	<-ctx.Done()
	return context.Cause(ctx)
}

// ofPipeline turns a condition on the only pipeline into one on the status.
func ofPipeline(f func(api.Pipeline) bool) func(api.Status) bool {
	return func(st api.Status) bool { return len(st.Pipelines) == 1 && f(st.Pipelines[0]) }
}

// logLines is the log of a node. It can be read while it is written.
type logLines struct {
	mu    sync.Mutex
	lines []string
}

// keep is an edit for startWith.
func (g *logLines) keep(cfg *node.Config) { cfg.Log = slog.New(slog.NewTextHandler(g, nil)) }

func (g *logLines) Write(line []byte) (int, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.lines = append(g.lines, string(line))
	return len(line), nil
}

func (g *logLines) with(text string) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(g.lines), func(line string) bool { return !strings.Contains(line, text) })
}

// await returns the first line with text. It waits for at most 15 seconds of virtual time.
func (g *logLines) await(t *testing.T, text string) string {
	t.Helper()
	for range 150 {
		if found := g.with(text); len(found) > 0 {
			return found[0]
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatalf("no line with %q in:\n%s", text, strings.Join(g.with(""), ""))
	panic("not reached")
}
