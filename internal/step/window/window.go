// Package window closes the windows of an aggregate whose input does not end.
//
//	lines ──> late? (origin.go) ──> panes in the store ──> rows (panes.go, sessions.go)
//	                   └──> the watermark (survey.go) ────────┘
//
// Lateness follows from a line's own origin, and a window closes only when no origin can add to it. So timing decides when a row comes,
// but not what it says. DESIGN.md has the exceptions and the stored format. The package starts no goroutine.
package window

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/brokermsg"
	"weir/internal/step/aggregate"
	"weir/internal/step/eventclock"
	"weir/internal/step/jq"
	"weir/stream"
)

// BugWatermarkAhead is a bug for the simulator to find: the origin that is furthest ahead sets the watermark, without regard to late.
const BugWatermarkAhead stream.Bug = "watermark runs ahead"

const (
	// A time needs confirmation if it is more than leapMin and more than leapWindows windows ahead.
	leapMin     = 24 * time.Hour
	leapWindows = 4
	// stallMax is the most that the time between two calls of Advance counts towards idle. Beyond that, the role itself stood still.
	stallMax = 250 * time.Millisecond
	// claimWait is how long the first record of a source waits for this node to learn of its claim, and claimLook how often it looks.
	claimWait = 2 * time.Second
	claimLook = 10 * time.Millisecond
)

// Store is a transaction. Reads see only what earlier ones have written.
type Store interface {
	Get(key []byte) (value []byte, found bool, err error)
	Scan(from, to []byte, yield func(key, value []byte) bool) error
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(from, to []byte)
}

// Config describes the windows of a role.
type Config struct {
	Aggregate *aggregate.Aggregate
	Window    aggregate.Window
	Inputs    func() *Inputs // It is called often, and its result is only read.
	Hooks     *stream.Hooks
}

// Windows is the open windows of a role. One goroutine calls Advance first. After that, each transaction has either Advance, or Begin
// and Add for some records, and then Flush.
type Windows struct {
	cfg      Config
	grid     *aggregate.Grid
	gap      int64 // 0 unless the windows are sessions
	combiner *aggregate.Combiner
	merger   *aggregate.Merger
	row      *aggregate.RowBuilder
	status   atomic.Pointer[Status]

	origins origins
	judge   judge     // of the present record
	looked  time.Time // by the last Advance; zero: nothing is loaded
	present int64     // A later time is ahead of the wall clock.
	behind  bool      // That call had more rows, so the role has taken no records since.

	state, saved state
	resume       []byte // the next group of the window state.Next; nil: that is not begun
	oldest       int64  // No earlier pane has lines; always: none has.
	fired        []byte // No earlier timer is left.

	// These are used again.
	entries     []aggregate.Entry
	texts       arena
	key, merged []byte
}

// state is what is stored beside panes and origins.
type state struct {
	Closed int64 // the watermark: a window that ends by then takes no more lines
	Next   int64 // All earlier fixed windows are emitted.
	Newest int64 // the greatest time of a line
	Late   uint64
	Told   promise
	Items  bool // Groups may have more entries than their heads.
}

// New returns Windows that have yet to load their state.
func New(cfg Config) *Windows {
	a, spec := cfg.Aggregate, cfg.Window
	empty := state{Closed: never, Next: never, Newest: never, Told: promise{Start: never, End: never}}
	w := &Windows{
		cfg: cfg, grid: a.Grid(), gap: spec.Gap.Microseconds(), combiner: a.NewCombiner(), merger: a.NewMerger(), row: a.NewRowBuilder(),
		state: empty, saved: empty, fired: []byte{keyTimer},
		origins: origins{
			leap: max(leapMin, leapWindows*spec.Length()).Microseconds(), late: spec.Late.Microseconds(), idle: spec.Idle,
			byEnd: strings.TrimSpace(spec.Time) == ".window_end",
			all:   make(map[originID]*origin), changed: make(map[originID]bool), promises: make(map[uint64]promise),
		},
	}
	w.status.Store(new(Status))
	return w
}

// SetSource tells the filters where their lines come from.
func (w *Windows) SetSource(s jq.Source) { w.combiner.SetSource(s) }

// SetNow says when the next lines come. Advance does that too.
func (w *Windows) SetNow(now time.Time) { w.present = eventclock.FutureCutoff(now) }

// BeginRecord says of which record the next lines are. A replayed dead letter has no origin: it counts if its windows are open.
func (w *Windows) BeginRecord(ctx context.Context, r *stream.Record) {
	if r.Header[brokermsg.HeaderDeadLetterID] != "" {
		w.judge = judge{passed: never}
		return
	}
	w.judge = w.origins.judgeOf(r, w.kindOf(ctx, r))
}

// kindOf returns the Kind of a record's partition.
func (w *Windows) kindOf(ctx context.Context, r *stream.Record) Kind {
	if r.Header[brokermsg.HeaderFiles] != "" {
		return KindFollowed
	}
	source, _ := sourceOf(r)
	matters := func(p Partition) bool { return p.Awaited && p.Kind != KindStream && p.Kind != KindFollowed }
	for waited := time.Duration(0); ; waited += claimLook {
		in := w.cfg.Inputs()
		if in.Ends {
			return KindBounded
		}
		if kind, known := in.kindOf(source); known {
			return kind
		}
		heard := w.origins.all[originID{source: source}] != nil
		if heard || waited >= claimWait || !slices.ContainsFunc(in.Partitions, matters) || wait.Sleep(ctx, claimLook) != nil {
			return KindStream
		}
	}
}

// LateError says that a line has come too late to be counted.
type LateError struct {
	time   int64
	passed int64 // by its origin; never: that would have allowed it
}

func (e *LateError) Error() string {
	const remedy = "give the port late an edge"
	at := func(t int64) string { return time.UnixMicro(t).UTC().Format(time.RFC3339Nano) }
	if e.passed == never {
		return fmt.Sprintf("it is late: the window of its time %s has closed: %s", at(e.time), remedy)
	}
	return fmt.Sprintf("it is late: its time is %s, and its input had reached %s: raise the window's late, or %s", at(e.time), at(e.passed), remedy)
}

// Add counts a line in its windows. After a *LateError it is in none of them. Any other error changes nothing at all.
func (w *Windows) Add(ctx context.Context, line []byte) error {
	t, err := w.combiner.Load(ctx, line)
	if err != nil {
		return err
	}
	j := &w.judge
	passed := j.passed
	if j.clock != nil {
		passed = j.clock.before(t, w.origins.leap)
	}
	switch {
	case w.isLate(t, passed-w.origins.late):
		err = &LateError{t, passed}
	case w.isLate(t, w.state.Closed):
		err = &LateError{t, never}
	}
	if err != nil {
		w.state.Late++
	} else if err := w.combiner.AddLoaded(ctx); err != nil {
		return err
	}
	w.state.Newest = max(w.state.Newest, t)
	w.origins.note(j, t, w.present)
	return err
}

// isLate reports whether a line could belong to a window that has ended by the watermark.
func (w *Windows) isLate(t, watermark int64) bool {
	return t < watermark && (w.gap > 0 || w.grid.PaneStart(w.grid.PaneOf(t)+1) <= watermark)
}

// Flush stores the lines that were added.
func (w *Windows) Flush(st Store) error {
	err := w.putAll(st)
	w.save(st)
	return err
}

func (w *Windows) load(st Store) error {
	value, found, err := st.Get([]byte{keyState})
	if found {
		var n int
		n, err = binary.Decode(value, binary.BigEndian, &w.state)
		w.saved = w.state
		if n < len(value) {
			w.resume = value[n:]
		}
	}
	if err != nil {
		return fmt.Errorf("read the watermark: %w", err)
	}
	w.oldest, err = firstPane(st, w.state.Next, always)
	if err != nil {
		return err
	}
	if err := w.origins.agreement.load(st, w.state.Newest); err != nil {
		return err
	}
	return w.origins.load(st)
}

func (w *Windows) save(st Store) {
	w.origins.save(st)
	if w.state != w.saved || w.resume != nil {
		value, _ := binary.Append(nil, binary.BigEndian, w.state) // Its size is fixed.
		st.Set([]byte{keyState}, append(value, w.resume...))
		w.saved = w.state
	}
}
