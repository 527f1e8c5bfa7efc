package window

import (
	"time"

	"weir/internal/step/aggregate"
)

// A piece of output ends after so many bytes of rows, or entries of the store. Either takes some 50 ms, after which its rows leave.
const (
	pieceBytes   = 1 << 20
	pieceEntries = 1 << 16
)

// Output takes what Advance emits.
type Output interface {
	// EmitRow is lent a line with its newline. header is its brokermsg.HeaderWindow, or "" if no window is downstream.
	// If tooLarge is set, the line only names the window and the group.
	EmitRow(line []byte, header string, tooLarge error) error
	// Annotate has the positions after the rows so far carry a note, for AdvanceInput.Stamps of the windows downstream.
	Annotate(note []byte)
}

// AdvanceInput is what has happened since the last Advance.
type AdvanceInput struct {
	Now    time.Time
	Ended  bool              // All input is there.
	Stamps map[uint64][]byte // of the newest low-water marks, by source
	Flow   *Flow             // the newest; nil: no lines are known to be on their way
}

// Status says how far the windows are closed, and why not further.
type Status struct {
	Watermark time.Time // zero: there is none yet
	HeldBy    string    // "": all input has ended or is idle
	Silent    bool      // No line has come from there.
	Late      uint64    // lines
	Open      bool      // Some window has lines, and no row yet.
}

// Status may be called by any goroutine.
func (w *Windows) Status() Status { return *w.status.Load() }

// Advance moves the watermark, and emits a piece of the rows that are due. While it has more, no line may be added.
func (w *Windows) Advance(st Store, e AdvanceInput, to Output) (more bool, err error) {
	in := w.cfg.Inputs()
	var awake time.Duration // since the last call
	if w.looked.IsZero() {
		if err := w.load(st); err != nil {
			return false, err
		}
	} else if !in.Paused && !w.behind {
		awake = min(e.Now.Sub(w.looked), stallMax)
	}
	w.origins.awake += awake
	w.looked = e.Now
	w.SetNow(e.Now)
	if e.Flow != nil {
		w.origins.flights.note(e.Flow, in)
	}
	w.origins.takeStamps(e.Stamps, in)
	s := w.origins.survey(in, e.Now, awake)
	if e.Ended || !in.inRuns() { // At the start of a run, the log still describes the last one.
		w.state.Closed = max(w.state.Closed, w.watermark(&s, e.Now.UnixMicro()))
	}
	limit := w.state.Closed
	ended := e.Ended && !in.Suspends
	if ended {
		limit = always
		s = survey{}
	}
	out := piece{to: to, headed: in.FeedsWindow}
	if w.gap > 0 {
		err = w.closeSessions(st, limit, &out)
	} else {
		err = w.closeFixed(st, limit, &out)
	}
	w.behind = out.full()
	if err == nil && !w.behind && in.FeedsWindow {
		err = w.tell(st, to, s.passed == always)
	}
	w.save(st)
	w.show(&s, ended)
	freed := w.gap > 0 && out.entries > 0 // Only the next transaction sees which session is the oldest now.
	return w.behind || freed && in.FeedsWindow, err
}

// watermark returns the time that all origins have passed, less late.
//
// If all are idle, nothing holds the open windows. But a log of the present may resume within its window, so they close only as the
// wall clock passes them, or as the silence adds up. The same holds if the only origins that are not idle are ahead of the present,
// and most lines do not agree.
func (w *Windows) watermark(s *survey, now int64) int64 {
	switch {
	case w.cfg.Hooks.Has(BugWatermarkAhead):
		return s.latest
	case s.passed <= s.credible:
		return s.passed - s.late
	case s.idlers == 0:
		return never
	}
	now -= s.lag.Microseconds()
	closed := never
	if newest := s.newest(now); newest != never {
		closed = min(w.lastEnd(newest), max(now, newest+s.silence.Microseconds())-s.late)
	}
	if pending := s.agreement.Pending; pending != never && pending <= now { // It is no longer ahead.
		closed = max(closed, min(w.lastEnd(pending), now-s.late))
	}
	return min(closed, s.passed-s.late)
}

// lastEnd returns when the last window of a time ends, if no further line comes.
func (w *Windows) lastEnd(t int64) int64 {
	if w.gap > 0 {
		return t + w.gap
	}
	return w.grid.PaneStart(w.grid.PaneOf(t) + w.grid.Panes)
}

// tell passes the watermark on. All rows that are due have been emitted.
func (w *Windows) tell(st Store, to Output, idle bool) (err error) {
	closed := w.state.Closed
	p := promise{Start: closed, End: closed, Idle: idle}
	switch {
	case closed == never:
	case w.gap > 0:
		w.oldest, err = firstPane(st, w.oldest, always)
		if w.oldest != always {
			p.Start = min(closed, w.grid.PaneStart(w.oldest))
		}
	default:
		beyond := w.grid.PaneOf(closed) + 1
		p.Start = w.grid.PaneStart(beyond - w.grid.Panes)
		p.End = w.grid.PaneStart(beyond)
	}
	if p != w.state.Told {
		w.state.Told = p
		to.Annotate(p.stamp())
	}
	return err
}

func (w *Windows) show(s *survey, ended bool) {
	status := Status{HeldBy: s.heldBy(), Silent: s.silent, Late: w.state.Late}
	status.Open = !ended && w.state.Newest != never && w.lastEnd(w.state.Newest) > w.state.Closed
	if w.state.Closed != never {
		status.Watermark = time.UnixMicro(w.state.Closed).UTC()
	}
	w.status.Store(&status)
}

// piece is the output of one Advance.
type piece struct {
	to             Output
	headed         bool
	bytes, entries int

	line       []byte
	start, end int64
	header     string // of that window
}

func (p *piece) full() bool { return p.bytes >= pieceBytes || p.entries >= pieceEntries }

// add emits a row, and empties it.
func (p *piece) add(row *aggregate.RowBuilder, group []byte, window, start, end int64) error {
	if p.headed && (start != p.start || end != p.end) {
		p.start = start
		p.end = end
		p.header = formatPair(start, end)
	}
	var tooLarge error
	p.line, tooLarge = row.Append(p.line[:0], group, window)
	p.bytes += len(p.line)
	return p.to.EmitRow(p.line, p.header, tooLarge)
}
