package sinkhandler

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/errclass"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/recordconv"
)

const (
	// sinkBufferDivisor limits a sink's buffer to 1/sinkBufferDivisor of the node's memory budget. The rest is needed
	// for the senders' copies of the same records.
	sinkBufferDivisor = 4
	// finalFlushTimeout is how long a stopping sink may take to store records that nobody would resend.
	finalFlushTimeout = 5 * time.Second
)

// sinkBuffer tracks the batches that a BufferedSink has received but not stored. These batches count as handled, and
// their acks are withheld until they are stored.
type sinkBuffer struct {
	sink               stream.BufferedSink
	changed            chan struct{} // wakes Handler.Run
	batchCount         atomic.Uint64 // batches received
	flushRequestedUpTo atomic.Uint64 // an upstream role is waiting for the acks of the batches up to this number

	mu           sync.Mutex // held during all calls of the sink, so a Write waits for a Flush
	budget       *datapath.Budget
	chargedBytes int // bytes charged to budget
	writeCount   int // successful Writes
	unstored     []bufferedBatch
	err          error // the permanent error with which the sink has stopped
}

// bufferedBatch is a batch whose acks are withheld. That includes the acks of records that were dropped as duplicates,
// because the first copy of such a record may still be in the buffer.
type bufferedBatch struct {
	number         uint64
	requiredWrites int                 // the batch is stored once the first requiredWrites Writes have been stored
	totals         sinkTotals          // the sink's counters after this batch
	trackers       []*acktrack.Tracker // one reference count for each record; the record is acked when its count reaches 0
}

// sinkTotals counts what a sink has written.
type sinkTotals struct{ records, lines, bytes uint64 }

// OnFlush returns the callback by which an upstream role makes the sink store its buffer early, for use as
// the OnFlush of a receive.InletConfig. It returns nil if the sink does not withhold acks.
func (h *Handler) OnFlush() func() {
	// A stateful step stores its input as a sink does, so it also runs in a Handler. It may withhold acks until its own
	// output is acked. AskFlush tells it that an upstream role is waiting for them.
	if h.step != nil && h.step.HoldsAcks() {
		return h.step.AskFlush
	}
	buf := h.buffer
	if buf == nil {
		return nil
	}
	return func() {
		buf.flushRequestedUpTo.Store(buf.batchCount.Load())
		wait.Notify(buf.changed)
	}
}

// handleBuffered implements Handle for a BufferedSink.
func (h *Handler) handleBuffered(ctx context.Context, b *handlercall.Batch) error {
	buf := h.buffer
	buf.mu.Lock()
	defer buf.mu.Unlock()
	defer wait.Notify(buf.changed)
	buf.budget = b.Role().Budget
	// Flush first, so that this batch does not join a buffer that is already due.
	if err := h.flushIfDue(ctx); err != nil {
		return err
	}
	if err := h.writeBatch(ctx, b); err != nil {
		return err
	}
	if err := h.deadLetterRejected(ctx, b); err != nil {
		return err
	}
	trackers := b.HoldAcks() // until flushBuffer releases them
	h.mu.Lock()
	totals := sinkTotals{h.stats.Records, h.stats.Lines, h.bytesWritten}
	h.mu.Unlock()
	buf.unstored = append(buf.unstored, bufferedBatch{buf.batchCount.Add(1), buf.writeCount, totals, trackers})
	bytes, _ := buf.sink.Buffered()
	return h.flushBuffer(ctx, int64(bytes) >= buf.budget.Max()/sinkBufferDivisor) // store everything if the buffer is full
}

// rejectedLines returns the lines of a record that the sink has rejected, and will not store. A sink reports them through
// the optional method Refused. buf may be nil.
func (buf *sinkBuffer) rejectedLines(r *stream.Record) stream.FailedLines {
	if buf == nil {
		return nil
	}
	if sink, ok := buf.sink.(interface {
		Refused(*stream.Record) stream.FailedLines
	}); ok {
		return sink.Refused(r)
	}
	return nil
}

// deadLetterRejected creates dead letters for the lines of a batch that the sink has rejected. The caller must hold
// sinkBuffer.mu.
//
// If dead letters have no destination, the sink stops, and does not store the record's other lines either. Storing them
// would add the record to the dedup set. When the user then reran the fixed pipeline, the entire record would be dropped
// as a duplicate, and the rejected lines would be lost.
func (h *Handler) deadLetterRejected(ctx context.Context, b *handlercall.Batch) error {
	for i := range b.Records {
		lines := h.buffer.rejectedLines(&b.Records[i])
		if len(lines) > 0 && !b.Role().DeadLetters.HasDestination() {
			h.buffer.err = &errclass.BadData{Err: &stream.ConfigError{Err: fmt.Errorf("%s: %w", recordconv.DescribeLine(lines[0], b.At(i)), lines[0].Err)}}
			return h.buffer.err
		}
		b.DeadLetterLines(ctx, i, lines)
	}
	// Store the dead letters before the other lines, because a crash in between could otherwise lose them. The upstream retry
	// may produce a body without those lines, and a sink drops a retry's output once it has stored the complete first result.
	return b.FlushLineDeadLetters(ctx)
}

// Run flushes a [stream.BufferedSink] when its buffer is due or a flush is requested, until ctx is done or the sink fails. For
// other sinks it returns nil immediately.
func (h *Handler) Run(ctx context.Context) error {
	buf := h.buffer
	if buf == nil {
		return nil
	}
	defer h.discardBuffer(ctx)
	for {
		buf.mu.Lock()
		err := h.flushIfDue(ctx)
		_, due := buf.sink.Buffered()
		buf.mu.Unlock()
		if err != nil {
			return err
		}
		var timer <-chan time.Time
		if !due.IsZero() {
			timer = time.After(time.Until(due))
		}
		select {
		case <-buf.changed:
		case <-timer:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// flushIfDue stores the entire buffer if it is due, or if something is waiting for its acks. The caller must hold
// sinkBuffer.mu.
func (h *Handler) flushIfDue(ctx context.Context) error {
	buf := h.buffer
	if buf.err != nil || len(buf.unstored) == 0 {
		return buf.err
	}
	if _, due := buf.sink.Buffered(); buf.unstored[0].number > buf.flushRequestedUpTo.Load() && time.Now().Before(due) {
		return nil
	}
	return h.flushBuffer(ctx, true)
}

// flushBuffer calls the sink's Flush, and acks the batches that it has stored. The caller must hold sinkBuffer.mu.
func (h *Handler) flushBuffer(ctx context.Context, all bool) error {
	buf, unstoredWrites := h.buffer, 0
	buf.updateCharge()
	if all {
		h.setFlushingAll(true)
		defer h.setFlushingAll(false)
	}
	buf.err = h.retryWithTimer(ctx, func() (err error) {
		unstoredWrites, err = buf.sink.Flush(ctx, all)
		return err
	})
	// writeTimer feeds the node's health statistics. The call counts as a success there if it has stored at least the oldest
	// batch.
	h.writeTimer.Finish(buf.err == nil && len(buf.unstored) > 0 && buf.unstored[0].requiredWrites <= buf.writeCount-unstoredWrites)
	if buf.updateCharge(); buf.err != nil {
		return buf.err
	}
	// Collect the acks, to send them together. budget.slabs is the pool to which the trackers of acked records return.
	acks := acktrack.Releaser{Slabs: &buf.budget.Slabs}
	defer acks.Flush()
	n := 0
	for ; n < len(buf.unstored) && buf.unstored[n].requiredWrites <= buf.writeCount-unstoredWrites; n++ {
		h.mu.Lock()
		h.durableTotals = buf.unstored[n].totals
		h.mu.Unlock()
		for _, t := range buf.unstored[n].trackers {
			acks.Release(t)
		}
	}
	buf.unstored = slices.Delete(buf.unstored, 0, n)
	return nil
}

func (h *Handler) setFlushingAll(flushing bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.flushingAll = flushing
}

// RecordsBuffered returns the number of records that a [stream.BufferedSink] is holding until they are due. It returns 0 while
// the sink is storing its entire buffer or retrying, because the records are then delayed by the destination.
func (h *Handler) RecordsBuffered() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer == nil || h.flushingAll || h.stats.Waits != "" { // Waits is the reason for a retry in progress
		return 0
	}
	return h.stats.Records - h.durableTotals.records
}

// updateCharge charges the current size of the sink's buffer to the node's memory budget.
func (buf *sinkBuffer) updateCharge() {
	bytes, _ := buf.sink.Buffered()
	if bytes != buf.chargedBytes {
		buf.budget.Memory.Charge(int64(bytes - buf.chargedBytes))
		buf.chargedBytes = bytes
	}
}

// discardBuffer drops the unstored batches when the sink stops, because their senders still have them. Downstream of a
// lossy edge, which may drop records, nobody would resend them, so the sink first gets one last Flush.
func (h *Handler) discardBuffer(ctx context.Context) {
	h.mu.Lock()
	afterLossyEdge := h.afterLossyEdge
	h.mu.Unlock()
	buf := h.buffer
	buf.mu.Lock()
	defer buf.mu.Unlock()
	if afterLossyEdge && len(buf.unstored) > 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finalFlushTimeout)
		defer cancel()
		if _, err := buf.sink.Flush(ctx, true); err != nil {
			h.cfg.Log.Warn("the last records of a lossy edge are dropped", "err", err)
		}
	}
	if buf.err == nil {
		buf.err = context.Cause(ctx)
	}
	if buf.chargedBytes > 0 {
		buf.budget.Memory.Charge(-int64(buf.chargedBytes))
	}
	buf.unstored, buf.chargedBytes = nil, 0
}

// RecordsUnstored returns the number of records that a [stream.BufferedSink] has received but not stored. That includes those
// which it is storing or retrying right now.
func (h *Handler) RecordsUnstored() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer == nil {
		return 0
	}
	return int(h.stats.Records - h.durableTotals.records)
}
