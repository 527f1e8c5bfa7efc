package window

import (
	"time"

	"weir/internal/step/aggregate"
)

// One call of Advance stops after it has emitted this many bytes of rows, or has processed this many entries of the
// key-value store that holds the windows. Either takes about 50 ms, after which the rows can be sent downstream.
const (
	maxAdvanceBytes   = 1 << 20
	maxAdvanceEntries = 1 << 16
)

// Output receives what Advance emits.
type Output interface {
	// EmitRow receives a row, which is the result for one group in one window, including its newline. line is valid only
	// during the call. If the row is too large, tooLarge is the error, and the line has only the window and the group key.
	//
	// header is "" unless another windowed role is downstream. Otherwise it holds the start and the end of the row's window,
	// and must be sent as the record header brokermsg.HeaderWindow.
	EmitRow(line []byte, header string, tooLarge error) error
	// Annotate sends this role's watermark, in encoded form, to the windowed roles downstream. The annotation is attached to
	// the low-water mark of this role's output, so it takes effect only after the rows emitted so far.
	Annotate(annotation []byte)
}

// AdvanceInput describes what has happened since the last call of Advance.
type AdvanceInput struct {
	Now       time.Time
	Ended     bool // all input has arrived
	IsLastRun bool // no later run continues the input, even if that suspends
	// Stamps holds the newest watermark of each upstream windowed role, as that role has passed it to Output.Annotate. The
	// map's key is the ID of the source that reads that role's output.
	Stamps map[uint64][]byte
	// Flow is the newest snapshot of the pipeline's progress, or nil. It says how far each partition has been read and
	// received, which tells an idle partition from one whose records are still in flight.
	Flow *Flow
}

// Status reports the watermark, and what is holding it back.
type Status struct {
	Watermark time.Time // zero if there is none yet
	HeldBy    string    // the slowest partition or file, which holds the watermark back; empty if all input has ended or is idle
	Silent    bool      // no line has arrived from HeldBy yet
	Late      uint64    // the number of lines that arrived after their window had closed
	Open      bool      // some window has lines but has not been emitted yet
}

// Status returns the status as of the last Advance. It is safe for concurrent use.
func (w *Windows) Status() Status { return *w.status.Load() }

// Advance moves the watermark and emits the rows of closed windows. A window is either a fixed period or a session. A
// session is a series of lines that ends when none arrives for the configured gap.
//
// Lines come from origins, each of which is a partition or a followed file, and has its own event time. An origin becomes
// idle when it has sent no line for the idle timeout. Advance runs between batches of input, in these steps:
//
//  1. Scan the origins to find the slowest one that is not idle.
//  2. Move the watermark up to that origin's event time, minus the allowed lateness.
//  3. Emit a limited number of the rows whose windows end at or before the watermark.
//  4. If none remain, pass the watermark on to downstream windows.
//
// As long as the result more is true, the caller must call Advance again before adding any line.
func (w *Windows) Advance(st Store, input AdvanceInput, output Output) (more bool, err error) {
	upstream := w.cfg.Inputs() // describes the role's input partitions, according to the Raft log
	// activeTime is how long the role was able to accept records since the last call. Only that time counts towards the idle
	// timeout. It is capped at maxIdleIncrement, because a longer pause means that the role itself was stalled.
	var activeTime time.Duration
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
	scan := w.origins.scan(upstream, input.Now, activeTime)
	// Input may arrive in runs: each run of the pipeline stops at the current end of the input, and a later run continues
	// from there. The watermark then moves only when a run's input has ended, because at the start of a run, the Raft log
	// still describes the partitions of the previous one.
	if input.Ended || !upstream.arrivesInRuns() {
		// state.Closed is the stored watermark, up to which windows are closed.
		w.state.Closed = max(w.state.Closed, w.computeWatermark(&scan, input.Now.UnixMicro()))
	}
	followsClock := scan.minTime > scan.maxPlausible && !input.Ended // see computeWatermark
	limit := w.state.Closed
	// At the final end of the input, all windows close. They stay open if the input merely suspends until a later run.
	ended := input.Ended && (!upstream.Suspends || input.IsLastRun)
	if ended {
		limit = posInfinity
		scan = originScan{}
	}
	out := rowBatch{output: output, withHeaders: upstream.FeedsWindow}
	if w.gap > 0 { // the windows are sessions
		err = w.closeSessions(st, limit, &out)
	} else {
		err = w.closeFixedWindows(st, limit, &out)
	}
	w.hasPendingRows = out.isFull()
	if err == nil && !w.hasPendingRows && upstream.FeedsWindow {
		err = w.propagateWatermark(st, output, followsClock, scan.minTime == posInfinity) // the last argument is true if no origin is active
	}
	if followsClock && out.entries == 0 && w.hasOnlyWatermarkMoved() {
		// No output depends on this move, and it would cost a write on every call. The next row or line stores it.
		w.origins.save(st)
	} else {
		w.save(st)
	}
	w.publishStatus(&scan, ended)
	// If sessions were deleted, only the next transaction can see which one is now the oldest.
	deletedSessions := w.gap > 0 && out.entries > 0
	return w.hasPendingRows || deletedSessions && upstream.FeedsWindow, err
}

// computeWatermark returns the event time that all active origins have reached, minus the allowed lateness.
//
// If all origins are idle, nothing holds the windows open. They must not close immediately, however, because a live log
// may resume within its current window. The event time is then estimated as the later of two times: the wall clock, and
// the newest event time plus the time for which the input has been silent.
//
// The same estimate is used if some origins are idle, and the active ones are so far ahead of most lines that their clocks
// are probably wrong.
func (w *Windows) computeWatermark(scan *originScan, now int64) int64 {
	switch {
	case w.cfg.PlantedBug == BugWatermarkAhead: // a planted bug for the simulator: use the time of the fastest origin
		return scan.latest
	// minTime is the event time of the slowest active origin. maxPlausible is the greatest time that is not suspected of
	// coming from a wrong clock.
	case scan.minTime <= scan.maxPlausible:
		return scan.minTime - scan.allowedLateness
	case scan.numIdle == 0:
		return negInfinity
	}
	// maxIdleLag is the longest time that a line of an idle origin takes to arrive. Lines that were read within that time may
	// still be in flight, so set the clock back by as much.
	now -= scan.maxIdleDelay.Microseconds()
	watermark := negInfinity
	if newest := scan.newestPlausibleTime(now); newest != negInfinity {
		watermark = min(w.lastWindowEnd(newest), max(now, newest+scan.minSilence.Microseconds())-scan.allowedLateness)
	}
	// Event times that jump implausibly far ahead do not move the watermark, because globalFilter rejects them. Pending is
	// the greatest of those that could still prove right. That time counts once the wall clock has caught up with it.
	if pending := scan.globalFilter.Pending; pending != negInfinity && pending <= now {
		watermark = max(watermark, min(w.lastWindowEnd(pending), now-scan.allowedLateness))
	}
	return min(watermark, scan.minTime-scan.allowedLateness)
}

// lastWindowEnd returns the end of the last window that contains time t, assuming that no more lines arrive.
func (w *Windows) lastWindowEnd(t int64) int64 {
	if w.gap > 0 {
		return t + w.gap
	}
	// w.grid divides time into intervals of equal length, called panes. A window consists of w.grid.Panes consecutive panes,
	// so windows may overlap. The last one that contains t starts with the pane of t.
	return w.grid.PaneStart(w.grid.PaneOf(t) + w.grid.Panes)
}

// propagateWatermark sends the watermark to downstream windows, if it has changed. idle tells them that all input of this
// role is idle. All rows that are due must have been emitted.
func (w *Windows) propagateWatermark(st Store, output Output, followsClock, idle bool) (err error) {
	watermark := w.state.Closed
	update := watermarkUpdate{Start: watermark, End: watermark, Idle: idle} // lower bounds for the start and the end of all later rows
	switch {
	case watermark == negInfinity:
	case w.gap > 0:
		// No open session starts before the oldest stored pane.
		w.oldestPane, err = firstPane(st, w.oldestPane, posInfinity)
		if w.oldestPane != posInfinity {
			update.Start = min(watermark, w.grid.PaneStart(w.oldestPane))
			if followsClock && err == nil {
				err = w.roundToPanes(st, &update)
			}
		}
	default:
		nextPane := w.grid.PaneOf(watermark) + 1
		update.Start = w.grid.PaneStart(nextPane - w.grid.Panes)
		update.End = w.grid.PaneStart(nextPane)
	}
	if update != w.state.Told { // state.Told is the last update that was sent
		w.state.Told = update
		output.Annotate(update.encode())
	}
	return err
}

// roundToPanes replaces the bounds for sessions by ones that change only with the watermark's pane, or when a session ends.
// Each update is stored, so it must not follow the wall clock.
func (w *Windows) roundToPanes(st Store, update *watermarkUpdate) error {
	paneStart := w.grid.PaneStart(w.grid.PaneOf(w.state.Closed))
	update.Start = max(min(update.Start, paneStart), w.state.Told.Start)
	// A session with a new line ends a gap after the watermark at the earliest, and any other at one of its timers.
	update.End = paneStart + w.gap
	return st.Scan(appendPrefix(nil, prefixTimer, w.state.Closed+1), appendPrefix(nil, prefixTimer, update.End), func(key, _ []byte) bool {
		update.End = keyNumber(key)
		return false
	})
}

// hasOnlyWatermarkMoved reports whether the state equals the stored one, apart from the watermark.
func (w *Windows) hasOnlyWatermarkMoved() bool {
	moved := w.saved
	moved.Closed = w.state.Closed
	return w.state == moved
}

func (w *Windows) publishStatus(scan *originScan, ended bool) {
	status := Status{HeldBy: scan.describeSlowest(), Silent: scan.slowestIsSilent, Late: w.state.Late}
	// state.Newest is the greatest event time of any line.
	status.Open = !ended && w.state.Newest != negInfinity && w.lastWindowEnd(w.state.Newest) > w.state.Closed
	if w.state.Closed != negInfinity {
		status.Watermark = time.UnixMicro(w.state.Closed).UTC()
	}
	w.status.Store(&status)
}

// rowBatch tracks the rows that one call of Advance emits, in order to bound its work.
type rowBatch struct {
	output         Output
	withHeaders    bool // a window is downstream, so rows need brokermsg.HeaderWindow
	bytes, entries int  // the bytes of rows emitted so far, and the entries of the key-value store processed so far

	line       []byte // reused for each row
	start, end int64
	header     string // the cached header for the window from start to end
}

func (b *rowBatch) isFull() bool { return b.bytes >= maxAdvanceBytes || b.entries >= maxAdvanceEntries }

// emitRow emits the row that has been accumulated in row, and resets the builder.
func (b *rowBatch) emitRow(row *aggregate.RowBuilder, group []byte, windowNumber, start, end int64) error {
	if b.withHeaders && (start != b.start || end != b.end) {
		b.start = start
		b.end = end
		b.header = formatPair(start, end)
	}
	var tooLarge error
	b.line, tooLarge = row.Append(b.line[:0], group, windowNumber)
	b.bytes += len(b.line)
	return b.output.EmitRow(b.line, b.header, tooLarge)
}
