// Package workertest has the fakes, records and servers that the tests of package worker and its parts share.
package workertest

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/internal/worker/callee"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// Emitter records all outputs.
type Emitter struct {
	HasErrEdge, NoDeadLetterStore bool

	mu   sync.Mutex
	Outs []stream.Out
}

// Emit records a copy of o.
func (f *Emitter) Emit(_ context.Context, o stream.Out) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	o.Body = bytes.Clone(o.Body)
	f.Outs = append(f.Outs, o)
	return nil
}

// EmitBatch records outs, unless their port has no edge.
func (f *Emitter) EmitBatch(ctx context.Context, outs []stream.Out) error {
	if outs[0].Port == "err" && !f.HasErrEdge || outs[0].Port == "dead" && f.NoDeadLetterStore {
		return fmt.Errorf("no: %w", stream.ErrNoEdge)
	}
	for _, o := range outs {
		if err := f.Emit(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// Offer is Emit.
func (f *Emitter) Offer(o stream.Out) error { return f.Emit(context.Background(), o) }

// Results is a pool.Results that records the outputs and the nack of each record.
type Results struct {
	Emitters []Emitter
	mu       sync.Mutex
	Nacks    map[int]error
}

// To returns the emitter of record i.
func (f *Results) To(i int) stream.Emitter { return &f.Emitters[i] }

// Nack records the error of record i.
func (f *Results) Nack(i int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.Nacks[i] = err
}

// Summary formats the result of each record: "x" for an output, or !error for a nack. As in a stream.Batch, the last
// output of a nacked record is discarded.
func (f *Results) Summary() string {
	var b strings.Builder
	for i := range f.Emitters {
		if n := len(f.Emitters[i].Outs); n > 0 && f.Nacks[i] != nil {
			f.Emitters[i].Outs = f.Emitters[i].Outs[:n-1]
		}
		b.WriteString(Format(&f.Emitters[i]))
		if err := f.Nacks[i]; err != nil {
			fmt.Fprintf(&b, "!%v ", err)
		}
	}
	return b.String()
}

// Outcomes returns a letter for each record: s for success, r for a retry without an attempt, and f for any other failure.
func (f *Results) Outcomes() string {
	letters := []byte(strings.Repeat("s", len(f.Emitters)))
	for i, err := range f.Nacks {
		letters[i] = 'f'
		if _, isRetry := stream.RetryAfter(err); isRetry && !stream.IsDeferred(err) {
			letters[i] = 'r'
		}
	}
	return string(letters)
}

// NewResults returns the results for n records.
func NewResults(n int) *Results {
	return &Results{Emitters: make([]Emitter, n), Nacks: make(map[int]error)}
}

// Discard drops all outputs.
type Discard struct{ stream.Emitter }

func (Discard) Emit(context.Context, stream.Out) error { return nil }

// NewRole returns a program and a context with a timeout, so that a hung program fails the test.
func NewRole(t *testing.T, cfg workerconfig.Config) (*callee.Role, context.Context) {
	t.Helper()
	p, err := callee.NewProgram(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return p, ctx
}

// Record returns a record in its first attempt.
func Record(body string) stream.Record {
	return stream.Record{Attempt: 1, Out: stream.Out{Body: []byte(body)}}
}

// Records returns a Record for each body.
func Records(bodies ...string) []stream.Record {
	rs := make([]stream.Record, len(bodies))
	for i, b := range bodies {
		rs[i] = Record(b)
	}
	return rs
}

// FileRecord returns a record that holds an entire file.
func FileRecord(name, body string) stream.Record {
	r := Record(body)
	r.Header = map[string]string{stream.HeaderRecord: stream.RecordFile, "name": name}
	return r
}

// KeyedRecord returns one record that has arrived over a keyed edge.
func KeyedRecord(body string, keySlot int) []stream.Record {
	records := Records(body)
	records[0].KeySlot = keySlot
	return records
}

// Format returns the emitted bodies, each quoted and preceded by its port and line number, if any.
func Format(f *Emitter) string {
	var b strings.Builder
	for _, o := range f.Outs {
		if b.WriteString(o.Port); o.Header["weir-line"] != "" {
			b.WriteString(o.Header["weir-line"] + ":")
		}
		fmt.Fprintf(&b, "%q", o.Body)
	}
	return b.String()
}

// ErrText returns the text of err, or "" for nil.
func ErrText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// Seq returns the numbers 1 to n.
func Seq(n int) []string {
	lines := make([]string, n)
	for i := range lines {
		lines[i] = strconv.Itoa(i + 1)
	}
	return lines
}

// NumberLines returns the numbers 1 to n, one per line.
func NumberLines(n int) string { return strings.Join(Seq(n), "\n") }

// WideObject returns an object with every step-th of the fields f0, f1 and so on.
func WideObject(fields, step int, value string) string {
	var members []string
	for i := 0; i < fields; i += step {
		members = append(members, fmt.Sprintf(`"f%d":%s`, i, value))
	}
	return "{" + strings.Join(members, ",") + "}"
}

// FrameScript returns a shell program for mode frame that runs sh for each request, with $line and $id set.
func FrameScript(sh string) string {
	return `while read -r line; do id=${line#*:}; id=${id%%,*}; ` + sh + `; done`
}

// EchoFrames is a program for mode frame that responds with the body of each request.
var EchoFrames = FrameScript(`echo '{"id":'$id',"done":true,"body"'"${line#*\"body\"}"`)

// StartServer starts a server that handles each request with f, and returns its URL.
func StartServer(t *testing.T, f http.HandlerFunc) string {
	t.Helper()
	s := httptest.NewServer(f)
	t.Cleanup(s.Close)
	return s.URL
}

// StartRawServer starts a TCP server that reads a request's header and writes text. It then calls more, which runs
// until the client disconnects, or closes the connection if more is nil.
func StartRawServer(t *testing.T, text string, more func(net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var group sync.WaitGroup
	group.Go(func() { // stopped by Close
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			group.Go(func() { // stopped by the client, which disconnects before the server closes
				defer c.Close()
				r, err := http.ReadRequest(bufio.NewReader(c))
				if err != nil {
					return
				}
				_, _ = io.Copy(io.Discard, r.Body)
				_, _ = io.WriteString(c, text)
				if more != nil {
					more(c)
				}
			})
		}
	})
	t.Cleanup(func() { _ = l.Close(); group.Wait() })
	return "http://" + l.Addr().String()
}

// NewLineLogger returns a logger that writes one line per entry, with only the attributes that this package sets.
func NewLineLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey || a.Key == slog.LevelKey {
				return slog.Attr{}
			}
			return a
		},
	}))
}

// ExitWatcher is a named pipe that the programs of a test hold open. It reaches EOF when the last of them exits, which
// the test can observe without polling.
type ExitWatcher struct {
	Path string
	file *os.File
	r    *bufio.Reader
}

// NewExitWatcher creates the pipe.
func NewExitWatcher(t *testing.T) *ExitWatcher {
	t.Helper()
	w := &ExitWatcher{Path: filepath.Join(t.TempDir(), "watch")}
	if err := syscall.Mkfifo(w.Path, 0o600); err != nil {
		t.Fatal(err)
	}
	return w
}

// ReadLine waits for a program to open the pipe, and returns the next line that it writes.
func (w *ExitWatcher) ReadLine(t *testing.T) string {
	t.Helper()
	if w.file == nil {
		f, err := os.Open(w.Path) // blocks until a program opens it too
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		w.file, w.r = f, bufio.NewReader(f)
		if err := f.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
	line, err := w.r.ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(line)
}

// AwaitExit waits until no program holds the pipe open.
func (w *ExitWatcher) AwaitExit(t *testing.T) {
	t.Helper()
	if _, err := io.Copy(io.Discard, w.r); err != nil {
		t.Errorf("a program lives on: %v", err)
	}
}

// minCPUTime returns the lowest CPU time of this process over several calls of f.
func minCPUTime(f func()) time.Duration {
	used := func() time.Duration {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	var times []time.Duration
	for range 3 {
		began, calls := used(), 0
		for ; used()-began < 20*time.Millisecond; calls++ {
			f()
		}
		times = append(times, (used()-began)/time.Duration(max(calls, 1)))
	}
	return slices.Min(times)
}

// CheckLinearGrowth checks that ten times the size n costs about ten times as much in each case. Quadratic growth would cost
// a hundred times.
func CheckLinearGrowth(t *testing.T, cases map[string]func(n int) func()) {
	for name, of := range cases {
		usual, large := minCPUTime(of(1000)), minCPUTime(of(10_000))
		tier.AtMost(t, fmt.Sprintf("%s: CPU time of ten times as many, in units of %v", name, usual), int(large/usual), 30)
	}
}
