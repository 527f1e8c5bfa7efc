// Package window maintains and closes the event-time windows of an aggregate over unbounded input.
//
//	lines ──> late? (origin.go) ──> panes in the store ──> rows (panes.go, sessions.go)
//	  └──> the watermark (origin_scan.go) ───────┘
//
// Lines are aggregated into panes, which are non-overlapping slices of time. When a window closes, its panes are merged
// into one output row for each group, which is the set of lines that have the same grouping key.
//
// An origin is a sequence of lines with its own watermark: a partition, or one file of a followed glob. Whether a line
// is late depends on its own origin, and a window closes only when no origin can still add to it. Timing therefore
// affects when a row is emitted, but not its content. DESIGN.md lists the exceptions and the stored format.
//
// The package starts no goroutines.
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
	"weir/internal/expr/jq"
	"weir/internal/record/brokermsg"
	"weir/internal/step/aggregate"
	"weir/internal/step/eventclock"
	"weir/stream"
)

// BugWatermarkAhead is a deliberate bug that the simulator must detect. With it, the origin that is furthest ahead sets
// the watermark, ignoring the allowed lateness.
const BugWatermarkAhead = "watermark runs ahead"

const (
	// One line with a wrong time far in the future must not close all windows. If event time jumps forward by more than both
	// minJumpThreshold and jumpThresholdWindows window lengths, the jump therefore counts only once a second line has also
	// made it.
	minJumpThreshold     = 24 * time.Hour
	jumpThresholdWindows = 4
	// maxIdleIncrement caps how much of the time between two calls of Advance counts towards the idle timeout, after which
	// a silent origin stops holding windows open. A longer pause means that the role itself was stalled.
	maxIdleIncrement = 250 * time.Millisecond
	// partitionWaitTimeout is how long the first record of a partition waits for that partition to appear in this node's copy
	// of the Raft log. partitionPollInterval is how often it checks.
	partitionWaitTimeout  = 2 * time.Second
	partitionPollInterval = 10 * time.Millisecond
)

// Store is a transaction on the role's key-value store. Reads see only what earlier transactions have written.
type Store interface {
	Get(key []byte) (value []byte, found bool, err error)
	Scan(from, to []byte, yield func(key, value []byte) bool) error
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(from, to []byte)
}

// Config describes the windows of a role.
type Config struct {
	Aggregate  *aggregate.Aggregate
	Window     aggregate.Window
	Inputs     func() *Inputs // describes the upstream partitions; called often, and the result is never modified
	PlantedBug string         // set only by the simulator and by tests
}

// Windows holds the open windows of one role. Windows either have fixed bounds, or are sessions, which end after a gap
// without lines. The state is stored per pane, a non-overlapping slice of time, and a window's row is computed by
// merging its panes once the watermark passes its end.
//
// One goroutine uses a Windows. It first calls Advance, which loads the state, and in later calls closes windows and
// emits their rows. After that, each transaction consists either of a call of Advance, or of BeginRecord and Add for
// some records, followed by Flush.
type Windows struct {
	cfg      Config
	grid     *aggregate.Grid     // maps times to panes
	gap      int64               // the session gap in microseconds; 0 unless the windows are sessions
	combiner *aggregate.Combiner // aggregates the added lines in memory, until Flush
	merger   *aggregate.Merger   // merges the partial results that are stored for a group
	row      *aggregate.RowBuilder
	status   atomic.Pointer[Status]

	origins        originTracker // tracks the event time of each partition and followed file
	lateCheck      latenessCheck // holds the event time with which the lines of the current record are compared, to see if they are late
	lastAdvanceAt  time.Time     // zero until the state is loaded
	futureCutoff   int64         // derived from the wall clock; later event times count as being in the future
	hasPendingRows bool          // the last Advance left rows to emit, so the role has accepted no records since

	// state is the current state, and saved is its value at the last write.
	state, saved windowState
	// resumeKey is set if only some rows of the window numbered state.Next have been emitted. It is the key of the group at
	// which to resume.
	resumeKey      []byte
	oldestPane     int64  // no earlier pane has lines; posInfinity if no pane has any
	timerScanStart []byte // where to start scanning the stored timers, which say when sessions may end; no smaller key remains

	// Scratch space, reused across calls.
	entries          []aggregate.Entry
	entryBytes       arena
	keyBuf, mergeBuf []byte
}

// windowState is the stored state other than panes and origins. It is encoded with encoding/binary.
type windowState struct {
	Closed int64           // the watermark: a window that ends at or before it accepts no more lines
	Next   int64           // the next fixed window to emit; all with a smaller number have been emitted
	Newest int64           // the greatest event time of any line
	Late   uint64          // the number of late lines
	Told   watermarkUpdate // the last watermark that was sent to downstream roles that have windows too
	// Items is set if the store may hold item entries. The aggregate functions "distinct" and "collect" store each of their
	// values in such an entry.
	Items bool
}

// New returns a Windows whose state is loaded by the first call of Advance.
func New(cfg Config) *Windows {
	a, spec := cfg.Aggregate, cfg.Window
	empty := windowState{Closed: negInfinity, Next: negInfinity, Newest: negInfinity, Told: watermarkUpdate{Start: negInfinity, End: negInfinity}}
	w := &Windows{
		cfg: cfg, grid: a.Grid(), gap: spec.Gap.Microseconds(), combiner: a.NewCombiner(), merger: a.NewMerger(), row: a.NewRowBuilder(),
		state: empty, saved: empty, timerScanStart: []byte{prefixTimer},
		origins: originTracker{
			jumpThreshold:   max(minJumpThreshold, jumpThresholdWindows*spec.Length()).Microseconds(),
			allowedLateness: spec.Late.Microseconds(), idleTimeout: spec.Idle,
			// The input may be the rows of an upstream window. usesWindowEnd is set if their event time is the end of that window.
			usesWindowEnd: strings.TrimSpace(spec.Time) == ".window_end",
			byID:          make(map[originID]*origin), dirty: make(map[originID]bool), pendingUpdates: make(map[uint64]watermarkUpdate),
		},
	}
	w.status.Store(new(Status))
	return w
}

// SetSource sets where the jq filters get $meta and input_filename, which describe where a line came from.
func (w *Windows) SetSource(s jq.LineSource) { w.combiner.SetSource(s) }

// SetNow sets the wall-clock time at which the following lines arrive. Advance also sets it.
func (w *Windows) SetNow(now time.Time) { w.futureCutoff = eventclock.FutureCutoff(now) }

// BeginRecord announces the record that the following lines belong to. A replayed dead letter has no origin, so it is
// counted as long as its windows are still open.
func (w *Windows) BeginRecord(ctx context.Context, r *stream.Record) {
	if r.Header[brokermsg.HeaderDeadLetterID] != "" {
		w.lateCheck = latenessCheck{originTime: negInfinity}
		return
	}
	w.lateCheck = w.origins.beginRecord(r, w.partitionKind(ctx, r))
}

// partitionKind returns the Kind of the record's partition, which says how event time advances in it. A record can
// arrive before this node's Raft log shows its partition. If the kind could then matter, partitionKind waits up to
// partitionWaitTimeout. It falls back to KindStream, which is one unbounded sequence of lines.
func (w *Windows) partitionKind(ctx context.Context, r *stream.Record) Kind {
	if r.Header[brokermsg.HeaderFiles] != "" { // only a tap that follows files sets this header
		return KindFollowed
	}
	source, _ := sourceOf(r)
	// An Awaited partition is a placeholder for one that is not in the log yet. Waiting is pointless for KindStream, which is
	// the fallback anyway, and for KindFollowed, which the header above would have revealed.
	worthWaitingFor := func(p Partition) bool { return p.Awaited && p.Kind != KindStream && p.Kind != KindFollowed }
	for waited := time.Duration(0); ; waited += partitionPollInterval {
		in := w.cfg.Inputs()
		if in.Ends { // The input has turned out to be bounded.
			return KindBounded
		}
		if kind, known := in.kindOf(source); known {
			return kind
		}
		seenBefore := w.origins.byID[originID{source: source}] != nil
		if seenBefore || waited >= partitionWaitTimeout || !slices.ContainsFunc(in.Partitions, worthWaitingFor) || wait.Sleep(ctx, partitionPollInterval) != nil {
			return KindStream
		}
	}
}

// LateError reports that a line arrived too late to be counted.
type LateError struct {
	time       int64
	originTime int64 // the event time that its origin had reached; negInfinity if only the role's watermark rejected it
}

func (e *LateError) Error() string {
	const remedy = "give the port late an edge"
	format := func(t int64) string { return time.UnixMicro(t).UTC().Format(time.RFC3339Nano) }
	if e.originTime == negInfinity {
		return fmt.Sprintf("it is late: the window of its time %s has closed: %s", format(e.time), remedy)
	}
	return fmt.Sprintf("it is late: its time is %s, and its input had reached %s: raise the window's late, or %s", format(e.time), format(e.originTime), remedy)
}

// Add adds a line to its windows. After a *LateError, the line is in none of them. After any other error, nothing has
// changed at all.
func (w *Windows) Add(ctx context.Context, line []byte) error {
	t, err := w.combiner.Load(ctx, line) // Load parses the line and returns its event time, but does not add it yet.
	if err != nil {
		return err
	}
	check := &w.lateCheck
	originTime := check.originTime
	// check.clock tracks the event time that the origin's earlier lines have reached. It is nil if those cannot make a line
	// late. referenceTime returns that time, and counts a pending forward jump if this line is the second one to make it.
	if check.clock != nil {
		originTime = check.clock.referenceTime(t, w.origins.jumpThreshold)
	}
	switch {
	case w.isLate(t, originTime-w.origins.allowedLateness):
		err = &LateError{t, originTime}
	case w.isLate(t, w.state.Closed):
		err = &LateError{t, negInfinity}
	}
	if err != nil {
		w.state.Late++
	} else if err := w.combiner.AddLoaded(ctx); err != nil {
		return err
	}
	w.state.Newest = max(w.state.Newest, t)
	w.origins.observe(check, t, w.futureCutoff)
	return err
}

// isLate reports whether a line with time t could belong to a window that ends at or before the watermark.
func (w *Windows) isLate(t, watermark int64) bool {
	// With sessions, any line before the watermark could. Fixed windows end at pane boundaries, so there the line is late
	// only if its pane has ended too.
	return t < watermark && (w.gap > 0 || w.grid.PaneStart(w.grid.PaneOf(t)+1) <= watermark)
}

// Flush writes the added lines to the store.
func (w *Windows) Flush(st Store) error {
	err := w.storeCombined(st)
	w.save(st)
	return err
}

func (w *Windows) load(st Store) error {
	value, found, err := st.Get([]byte{prefixState})
	if found {
		var n int
		n, err = binary.Decode(value, binary.BigEndian, &w.state)
		w.saved = w.state
		if n < len(value) {
			w.resumeKey = value[n:]
		}
	}
	if err != nil {
		return fmt.Errorf("read the watermark: %w", err)
	}
	w.oldestPane, err = firstPane(st, w.state.Next, posInfinity)
	if err != nil {
		return err
	}
	// globalFilter compares the lines of all origins, to keep implausible future times from closing windows.
	if err := w.origins.globalFilter.load(st, w.state.Newest); err != nil {
		return err
	}
	return w.origins.load(st)
}

func (w *Windows) save(st Store) {
	w.origins.save(st)
	if w.state != w.saved || w.resumeKey != nil {
		value, _ := binary.Append(nil, binary.BigEndian, w.state) // cannot fail: the struct has a fixed size
		st.Set([]byte{prefixState}, append(value, w.resumeKey...))
		w.saved = w.state
	}
}
