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

// numberTap is a tap with one partition, whose records are the numbers below n.
type numberTap struct {
	n          int
	suffix     string          // appended to each number
	interval   time.Duration   // the delay before each record
	begin, end <-chan struct{} // optional: reading starts when begin is closed, and stops early when end is
}

// unbounded is more records than any test reads.
const unbounded = 1 << 30

func (s numberTap) role() node.Role { return node.Role{Name: "tap", Tap: s} }

func (s numberTap) Partitions(context.Context) ([]string, error) { return []string{"numbers"}, nil }

func (s numberTap) Open(ctx context.Context, _ string, _ stream.Position) (stream.Reader, error) {
	if s.begin != nil {
		select {
		case <-s.begin:
		case <-ctx.Done():
		}
	}
	return &numberReader{numberTap: s}, nil
}

type numberReader struct {
	numberTap
	next int
}

func (r *numberReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	select {
	case <-r.end:
		r.n = r.next
	default:
	}
	if r.next == r.n {
		return stream.Out{}, nil, io.EOF
	}
	if err := sleepCtx(ctx, r.interval); err != nil {
		return stream.Out{}, nil, err
	}
	r.next++
	return stream.Out{Body: fmt.Appendf(nil, "%d%s", r.next-1, r.suffix)}, fmt.Append(nil, r.next), nil
}

func (r *numberReader) Done(stream.Position, error) {}
func (r *numberReader) Close() error                { return nil }

// countingRole returns a role that takes d for each record, increments count, and appends its name to the body.
func countingRole(name string, capacity int, d time.Duration, count *atomic.Int64) node.Role {
	return node.Role{Name: name, Capacity: capacity, Handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		if err := sleepCtx(ctx, d); err != nil {
			return err
		}
		count.Add(1)
		return e.Emit(ctx, stream.Out{Body: append(slices.Clone(r.Body), name...)})
	})}
}

func (s *countingSink) role() node.Role { return node.Role{Name: "sink", Sink: s} }

// distinctCount returns how many distinct numbers have arrived.
func (s *countingSink) distinctCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.byNumber)
}

// checkExactlyOnce fails the test unless each number below n has arrived exactly once, by the given path, and nothing
// else has.
func (s *countingSink) checkExactlyOnce(t *testing.T, n int, path string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range n {
		if paths := s.byNumber[fmt.Sprint(i)]; len(paths) != 1 || paths[path] != 1 {
			t.Fatalf("record %d arrived by %v, want once by %q", i, paths, path)
		}
	}
	if len(s.byNumber) != n {
		t.Fatalf("%d different records, want %d", len(s.byNumber), n)
	}
}

// blockedSink is a sink whose writes never complete.
type blockedSink struct{ *countingSink }

func (blockedSink) Write(ctx context.Context, _ []stream.Record, _ stream.Seen) error {
	<-ctx.Done()
	return context.Cause(ctx)
}

// pipelineCond turns a condition on the cluster's only pipeline into a condition on the status, for waitFor.
func pipelineCond(f func(api.Pipeline) bool) func(api.Status) bool {
	return func(st api.Status) bool { return len(st.Pipelines) == 1 && f(st.Pipelines[0]) }
}

// logCapture collects the log lines of a node. It is safe for concurrent use.
type logCapture struct {
	mu    sync.Mutex
	lines []string
}

// install directs a node's log to c. It can be passed to testCluster.startWith.
func (c *logCapture) install(cfg *node.Config) { cfg.Log = slog.New(slog.NewTextHandler(c, nil)) }

func (c *logCapture) Write(line []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lines = append(c.lines, string(line))
	return len(line), nil
}

func (c *logCapture) linesContaining(text string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.lines), func(line string) bool { return !strings.Contains(line, text) })
}

// waitForLine returns the first line that contains text. It fails the test after 15 seconds of virtual time.
func (c *logCapture) waitForLine(t *testing.T, text string) string {
	t.Helper()
	for range 150 {
		if found := c.linesContaining(text); len(found) > 0 {
			return found[0]
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatalf("no line with %q in:\n%s", text, strings.Join(c.linesContaining(""), ""))
	panic("not reached")
}
