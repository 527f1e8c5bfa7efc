package window

import (
	"time"

	"weir/internal/step/aggregate"
)

// One call of Advance stops after this many bytes of rows, or this many store entries. Either takes about 50 ms, after
// which the rows can be sent downstream.
const (
	maxChunkBytes   = 1 << 20
	maxChunkEntries = 1 << 16
)

// Output receives what Advance emits.
type Output interface {
	// EmitRow receives a row, including its newline. line is valid only during the call. header holds the start and end of
	// the row's window, for the record header brokermsg.HeaderWindow. It is "" unless another windowed role is downstream.
	// If the row is too large, tooLarge is the error, and the line has only the window and the group key.
	EmitRow(line []byte, header string, tooLarge error) error
	// Annotate publishes this role's encoded watermark, called an annotation, to windowed roles downstream. It travels
	// with the low-water mark, so it takes effect only after the rows emitted so far. Those roles receive it in
	// AdvanceInput.Stamps.
	Annotate(annotation []byte)
}

// AdvanceInput describes what has happened since the last call of Advance.
type AdvanceInput struct {
	Now   time.Time
	Ended bool // all input has arrived
	// Stamps holds the newest encoded watermark that each upstream windowed role has passed to Output.Annotate, by source
	// ID.
	Stamps map[uint64][]byte
	// Flow is the newest report of how far each partition has been read and received, or nil. It tells an idle partition
	// from one whose records are still in flight.
	Flow *Flow
}

// Status reports the watermark, and what is holding it back.
type Status struct {
	Watermark time.Time // zero if there is none yet
	HeldBy    string    // the slowest partition or file; empty if all input has ended or is idle
	Silent    bool      // no line has arrived from HeldBy yet
	Late      uint64    // the number of late lines
	Open      bool      // some window has lines but has not been emitted yet
}

// Status returns the status as of the last Advance. It is safe for concurrent use.
func (w *Windows) Status() Status { return *w.status.Load() }

// Advance moves the watermark and emits the rows of closed windows. A window is a fixed period, or a session, which
// ends after a gap without lines. An origin is a partition or a followed file, and has its own event time. Advance runs
// between batches of input, in these steps:
//
//  1. Scan the origins to find the slowest one that is not idle.
//  2. Move the watermark up to that origin's event time, minus the allowed lateness.
//  3. Emit a bounded chunk of the rows whose windows end at or before the watermark.
//  4. If none remain, pass the watermark on to downstream windows.
//
// As long as the result more is true, the caller must call Advance again before adding any line.
func (w *Windows) Advance(st Store, input AdvanceInput, output Output) (more bool, err error) {
	upstream := w.cfg.Inputs()   // describes the role's input partitions, according to the Raft log
	var activeTime time.Duration // how long the role was able to accept records since the last call
	if w.lastAdvanceAt.IsZero() {
		if err := w.load(st); err != nil {
			return false, err
		}
	} else if !upstream.Paused && !w.hasPendingRows {
		activeTime = min(input.Now.Sub(w.lastAdvanceAt), maxIdleIncrement)
	}
	w.origins.activeTime += activeTime
	w.lastAdvanceAt = input.Now
	w.SetNow(input.Now)
	if input.Flow != nil {
		w.origins.inFlight.update(input.Flow, upstream)
	}
	w.origins.applyWatermarkUpdates(input.Stamps, upstream)
	s := w.origins.scan(upstream, input.Now, activeTime)
	// arrivesInRuns means that each run of the pipeline stops at the current end of its input, and a later run continues.
	// The watermark then moves only at that end, because at the start of a run, the Raft log still describes the previous
	// run's partitions.
	if input.Ended || !upstream.arrivesInRuns() {
		w.state.Closed = max(w.state.Closed, w.computeWatermark(&s, input.Now.UnixMicro())) // Closed is the stored watermark
	}
	limit := w.state.Closed
	ended := input.Ended && !upstream.Suspends // Suspends means that a later run continues the input, so windows stay open.
	if ended {
		limit = posInfinity
		s = originScan{}
	}
	out := outputChunk{output: output, withHeaders: upstream.FeedsWindow}
	if w.gap > 0 { // the windows are sessions
		err = w.closeSessions(st, limit, &out)
	} else {
		err = w.closeFixedWindows(st, limit, &out)
	}
	w.hasPendingRows = out.isFull()
	if err == nil && !w.hasPendingRows && upstream.FeedsWindow {
		err = w.propagateWatermark(st, output, s.minTime == posInfinity)
	}
	w.save(st)
	w.publishStatus(&s, ended)
	// If sessions were deleted, only the next transaction can see which one is now the oldest.
	deletedSessions := w.gap > 0 && out.entries > 0
	return w.hasPendingRows || deletedSessions && upstream.FeedsWindow, err
}

// computeWatermark returns the event time that all origins have reached, minus the allowed lateness.
//
// If all origins are idle, nothing holds the windows open. However, a live log may resume within its current window.
// A window then closes only when its end has been passed by the wall clock, or by the newest event time plus the time
// for which the input has been silent. The same applies if the only active origins seem to have wrong clocks, because
// their times are far ahead of most lines.
func (w *Windows) computeWatermark(s *originScan, now int64) int64 {
	switch {
	case w.cfg.Hooks.Has(BugWatermarkAhead): // a planted bug for the simulator: use the time of the fastest origin
		return s.latest
	// minTime is the event time of the slowest active origin. maxPlausible is the greatest time that is not suspected of
	// coming from a wrong clock.
	case s.minTime <= s.maxPlausible:
		return s.minTime - s.allowedLateness
	case s.numIdle == 0:
		return negInfinity
	}
	now -= s.maxIdleLag.Microseconds() // lines that were read since then may still be in flight
	watermark := negInfinity
	if newest := s.newestPlausibleTime(now); newest != negInfinity {
		watermark = min(w.lastWindowEnd(newest), max(now, newest+s.minSilence.Microseconds())-s.allowedLateness)
	}
	// globalFilter rejects event times that are implausibly far in the future. Pending is the greatest time that it has
	// rejected for being only moderately far ahead. That time counts once the wall clock has caught up with it.
	if pending := s.globalFilter.Pending; pending != negInfinity && pending <= now {
		watermark = max(watermark, min(w.lastWindowEnd(pending), now-s.allowedLateness))
	}
	return min(watermark, s.minTime-s.allowedLateness)
}

// lastWindowEnd returns the end of the last window that contains time t, assuming that no more lines arrive.
func (w *Windows) lastWindowEnd(t int64) int64 {
	if w.gap > 0 {
		return t + w.gap
	}
	// Time is divided into panes, and a window is grid.Panes consecutive panes. The last window starts at the pane of t.
	return w.grid.PaneStart(w.grid.PaneOf(t) + w.grid.Panes)
}

// propagateWatermark sends the watermark to downstream windows, if it has changed. All rows that are due must have been
// emitted.
func (w *Windows) propagateWatermark(st Store, output Output, idle bool) (err error) {
	watermark := w.state.Closed
	update := watermarkUpdate{Start: watermark, End: watermark, Idle: idle} // lower bounds for the start and the end of all later rows
	switch {
	case watermark == negInfinity:
	case w.gap > 0:
		// No open session starts before the oldest stored pane.
		w.oldestPane, err = firstPane(st, w.oldestPane, posInfinity)
		if w.oldestPane != posInfinity {
			update.Start = min(watermark, w.grid.PaneStart(w.oldestPane))
		}
	default:
		nextPane := w.grid.PaneOf(watermark) + 1
		update.Start = w.grid.PaneStart(nextPane - w.grid.Panes)
		update.End = w.grid.PaneStart(nextPane)
	}
	if update != w.state.Told { // Told is the last update that was sent
		w.state.Told = update
		output.Annotate(update.encode())
	}
	return err
}

func (w *Windows) publishStatus(s *originScan, ended bool) {
	status := Status{HeldBy: s.describeSlowest(), Silent: s.slowestIsSilent, Late: w.state.Late}
	// Newest is the greatest event time of any line.
	status.Open = !ended && w.state.Newest != negInfinity && w.lastWindowEnd(w.state.Newest) > w.state.Closed // Newest is the greatest event time of any line.
	if w.state.Closed != negInfinity {
		status.Watermark = time.UnixMicro(w.state.Closed).UTC()
	}
	w.status.Store(&status)
}

// outputChunk tracks the rows that one call of Advance emits, in order to bound its work.
type outputChunk struct {
	output         Output
	withHeaders    bool // a window is downstream, so rows need brokermsg.HeaderWindow
	bytes, entries int

	line       []byte
	start, end int64
	header     string // the cached header for the window from start to end
}

func (c *outputChunk) isFull() bool { return c.bytes >= maxChunkBytes || c.entries >= maxChunkEntries }

// emitRow emits the row that has been accumulated in row, and resets the builder.
func (c *outputChunk) emitRow(row *aggregate.RowBuilder, group []byte, window, start, end int64) error {
	if c.withHeaders && (start != c.start || end != c.end) {
		c.start = start
		c.end = end
		c.header = formatPair(start, end)
	}
	var tooLarge error
	c.line, tooLarge = row.Append(c.line[:0], group, window)
	c.bytes += len(c.line)
	return c.output.EmitRow(c.line, c.header, tooLarge)
}
