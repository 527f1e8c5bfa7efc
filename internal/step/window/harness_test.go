package window

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/state/store"
	"weir/internal/step/aggregate"
	"weir/stream"
)

const day = 24 * 3600

// testHarness drives a Windows over an in-memory store, as the operator does. It implements Store and Output.
type testHarness struct {
	*store.Local
	store.Batch
	t                 *testing.T
	cfg               Config
	in                Inputs
	event             AdvanceInput
	windows           *Windows
	restartAfterChunk bool // restart after each chunk of output
	chunks            int

	rows       []string
	headers    []string // the window header of each row
	annotation []byte
	late       []string
}

// newTestHarness returns a harness that counts lines by .k, in windows by .t. Its partitions have the source IDs 0, 1
// and so on, which are also their names.
func newTestHarness(t *testing.T, w aggregate.Window, kinds []Kind, into ...string) *testHarness {
	if w.Time == "" {
		w.Time = ".t"
	}
	spec := aggregate.Spec{By: []aggregate.Field{{Name: "k", Expr: ".k"}}, Into: []aggregate.Field{{Name: "n", Expr: "count"}}, Window: &w}
	for i, expr := range into {
		spec.Into = append(spec.Into, aggregate.Field{Name: fmt.Sprint(i), Expr: expr})
	}
	r := &testHarness{Local: store.OpenInMemory(), t: t, event: AdvanceInput{Now: time.Unix(1000*day, 0)}}
	t.Cleanup(func() { r.check(r.Close()) })
	a, err := aggregate.Compile(spec)
	r.check(err)
	for i, kind := range kinds {
		r.in.Partitions = append(r.in.Partitions, Partition{Source: uint64(i), Name: fmt.Sprint(i), Kind: kind})
	}
	r.cfg = Config{Aggregate: a, Window: w, Inputs: func() *Inputs { return &r.in }}
	r.restart()
	return r
}

func (r *testHarness) check(err error) {
	if err != nil {
		r.t.Helper()
		r.t.Fatal(err)
	}
}

func (r *testHarness) commit(err error) {
	r.check(err)
	r.check(r.Commit(r.t.Context(), &r.Batch))
	r.Batch.Reset()
}

func (r *testHarness) EmitRow(line []byte, header string, tooLarge error) error {
	r.rows = append(r.rows, string(line))
	r.headers = append(r.headers, header)
	return tooLarge
}

func (r *testHarness) Annotate(annotation []byte) { r.annotation = annotation }

func (r *testHarness) restart() {
	r.windows = New(r.cfg)
	r.advance()
}

func (r *testHarness) advance() {
	for {
		more, err := r.windows.Advance(r, r.event, r)
		r.commit(err)
		r.event.Stamps = nil
		if !more {
			return
		}
		r.chunks++
		if r.restartAfterChunk {
			r.windows = New(r.cfg)
		}
	}
}

// wait lets time pass without input.
func (r *testHarness) wait(d time.Duration) {
	for range d / maxIdleIncrement {
		r.event.Now = r.event.Now.Add(maxIdleIncrement)
		r.advance()
	}
}

func (r *testHarness) endInput() {
	r.event.Ended = true
	r.advance()
}

// recordFrom returns a record from the given source. header alternates names and values.
func recordFrom(source int, header ...string) *stream.Record {
	r := &stream.Record{ID: stream.ID{Source: uint64(source)}, Out: stream.Out{Header: make(map[string]string)}}
	for ; len(header) > 0; header = header[2:] {
		r.Header[header[0]] = header[1]
	}
	return r
}

func (r *testHarness) add(record *stream.Record, lines ...string) {
	r.windows.BeginRecord(r.t.Context(), record)
	for _, line := range lines {
		err := r.windows.Add(r.t.Context(), []byte(line))
		if _, late := errors.AsType[*LateError](err); late {
			r.late = append(r.late, line)
		} else {
			r.check(err)
		}
	}
	r.commit(r.windows.Flush(r))
	r.advance()
}

// addAt adds one line for each time, given in seconds.
func (r *testHarness) addAt(record *stream.Record, times ...int64) {
	for _, t := range times {
		r.add(record, fmt.Sprintf(`{"t":%d}`, t))
	}
}

var rowParts = regexp.MustCompile(`"window_start":"(.*?)".*"n":(\d+)`)

// expect checks the output since the last call: START:COUNT for each row, followed by late:TIME for each late line.
func (r *testHarness) expect(want string) {
	r.t.Helper()
	var got []string
	for _, row := range r.rows {
		parts := rowParts.FindStringSubmatch(row)
		start, err := time.Parse(time.RFC3339, parts[1])
		r.check(err)
		got = append(got, fmt.Sprintf("%d:%s", start.Unix(), parts[2]))
	}
	for _, line := range r.late {
		got = append(got, "late:"+strings.Trim(line, `{"t:}`))
	}
	if text := strings.Join(got, " "); text != want {
		r.t.Fatalf("got %q, want %q; %+v", text, want, r.windows.Status())
	}
	r.rows = nil
	r.late = nil
}

func (r *testHarness) expectHeldBy(want string, silent bool) {
	r.t.Helper()
	if got := r.windows.Status(); got.HeldBy != want || got.Silent != silent {
		r.t.Fatalf("status %+v, want it held by %q, silent %v", got, want, silent)
	}
}

// boundedRows returns the rows that the same aggregate produces for lines as bounded input.
func (r *testHarness) boundedRows(lines []string) []string {
	c := r.cfg.Aggregate.NewCombiner()
	for _, line := range lines {
		r.check(c.Add(r.t.Context(), []byte(line)))
	}
	var rows strings.Builder
	r.check(r.cfg.Aggregate.Reduce(r.t.Context(), bytes.NewReader(c.Flush(nil)), &rows, r.t.TempDir()))
	return slices.Collect(strings.Lines(rows.String()))
}

// countStoredKeys returns the number of keys in the store.
func (r *testHarness) countStoredKeys() (n int) {
	r.check(r.Scan([]byte{'A'}, nil, func(_, _ []byte) bool { n++; return true }))
	return n
}
