package stream

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
)

// BufferedSink may be implemented by a Sink that stores many Writes together, as in one object. Its Write only keeps the records in
// memory, and they are acked when Flush has stored them. Flush is called for all of them when they are due, when they fill a fourth of
// the node's memory, and when a role upstream cannot go on or end without their acks.
type BufferedSink interface {
	// Buffered returns the size of what is not stored, and when it is due. The time is zero if all is stored.
	Buffered() (bytes int, due time.Time)
	// Flush stores all that was written, or without all only what is ready. It returns how many of the latest Writes are not wholly
	// stored. After a Retry it is called again. Any other error stops the run. If it hangs, other nodes may store the same
	// records and later ones before it returns, so it must add to the store and never overwrite.
	Flush(ctx context.Context, all bool) (left int, err error)
}

const (
	// bufferShare is the part of a node's memory that a sink may buffer. The rest is for the senders' copies of the same records.
	bufferShare = 4
	// lastFlush is how long a sink that ends may take to store records that nobody sends again.
	lastFlush = 5 * time.Second
)

// buffer is the batches that a BufferedSink has got and not stored. They are handled, and their acks wait here.
type buffer struct {
	sink    BufferedSink
	changed chan struct{} // a flag for Run
	batches atomic.Uint64 // that came
	wanted  atomic.Uint64 // Somebody waits for the acks of so many batches.

	mu     sync.Mutex // It is held during all calls of the sink, so a Write waits for a Flush.
	budget *Budget
	pinned int
	writes int // that have succeeded
	held   []heldBatch
	err    error // Flush has failed for good.
}

// heldBatch is a batch whose acks wait. That includes its duplicates, since their originals may be in the buffer.
type heldBatch struct {
	number uint64
	writes int    // It is stored when so many Writes are.
	totals totals // These are the sink's counts by then.
	trees  []*tree
}

// totals counts what a sink has written.
type totals struct{ records, lines, bytes uint64 }

// OnFlush returns what [InletConfig.OnFlush] is to be; nil: the sink does not buffer.
func (h *SinkHandler) OnFlush() func() {
	if h.step != nil && h.step.HoldsAcks() {
		return h.step.AskFlush
	}
	u := h.buffer
	if u == nil {
		return nil
	}
	return func() {
		u.wanted.Store(u.batches.Load())
		wait.Notify(u.changed)
	}
}

// handleBuffered is Handle for a sink that buffers.
func (h *SinkHandler) handleBuffered(ctx context.Context, b *Batch) error {
	u := h.buffer
	u.mu.Lock()
	defer u.mu.Unlock()
	defer wait.Notify(u.changed)
	u.budget = b.in.cfg.Budget
	if err := h.flushDue(ctx); err != nil { // The batch belongs to the next period.
		return err
	}
	if err := h.handle(ctx, b); err != nil {
		return err
	}
	if err := h.poisonRefused(ctx, b); err != nil {
		return err
	}
	for _, t := range b.trees {
		atomic.AddInt32(&t.left, 1)
	}
	h.mu.Lock()
	all := totals{h.stats.Records, h.stats.Lines, h.bytes}
	h.mu.Unlock()
	u.held = append(u.held, heldBatch{u.batches.Add(1), u.writes, all, slices.Clone(b.trees)})
	bytes, _ := u.sink.Buffered()
	return h.flush(ctx, int64(bytes) >= u.budget.max/bufferShare)
}

// refused returns the lines of a record that the sink leaves out, if it has a method for that. u may be nil.
func (u *buffer) refused(r *Record) FailedLines {
	if u == nil {
		return nil
	}
	if sink, ok := u.sink.(interface{ Refused(*Record) FailedLines }); ok {
		return sink.Refused(r)
	}
	return nil
}

// poisonRefused makes dead letters of those lines. If letters have no place, the sink stops and stores nothing more: otherwise it would
// drop the record as a duplicate when the user has mended the pipeline. The caller has the buffer's mu.
func (h *SinkHandler) poisonRefused(ctx context.Context, b *Batch) error {
	for i := range b.Records {
		lines := h.buffer.refused(&b.Records[i])
		if len(lines) > 0 && !b.in.letters.wanted() {
			h.buffer.err = &keptError{&ConfigError{fmt.Errorf("%s: %w", lines[0].name(b.At(i)), lines[0].Err)}}
			return h.buffer.err
		}
		b.poisonLines(ctx, i, lines)
	}
	// The letters are kept before the other lines are stored. After a crash, the record may come with another body, and be dropped.
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.bundle) == 0 {
		return nil
	}
	return b.awaitBundle(ctx)
}

// Run flushes a [BufferedSink] on time and on demand, until ctx is done or the sink fails. For other sinks it returns nil at once.
func (h *SinkHandler) Run(ctx context.Context) error {
	u := h.buffer
	if u == nil {
		return nil
	}
	defer h.abandon(ctx)
	for {
		u.mu.Lock()
		err := h.flushDue(ctx)
		_, due := u.sink.Buffered()
		u.mu.Unlock()
		if err != nil {
			return err
		}
		var timer <-chan time.Time
		if !due.IsZero() {
			timer = time.After(time.Until(due))
		}
		select {
		case <-u.changed:
		case <-timer:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// flushDue stores all if it is due, or somebody waits for it. The caller has the buffer's mu.
func (h *SinkHandler) flushDue(ctx context.Context) error {
	u := h.buffer
	if u.err != nil || len(u.held) == 0 {
		return u.err
	}
	if _, due := u.sink.Buffered(); u.held[0].number > u.wanted.Load() && time.Now().Before(due) {
		return nil
	}
	return h.flush(ctx, true)
}

// flush has the sink store records, and acks the batches that are stored. The caller has the buffer's mu.
func (h *SinkHandler) flush(ctx context.Context, all bool) error {
	u, left := h.buffer, 0
	u.pin()
	if all {
		h.setStoring(true)
		defer h.setStoring(false)
	}
	u.err = h.insist(ctx, func() (err error) {
		left, err = u.sink.Flush(ctx, all)
		return err
	})
	h.writes.end(u.err == nil && len(u.held) > 0 && u.held[0].writes <= u.writes-left)
	if u.pin(); u.err != nil {
		return u.err
	}
	acks := ackBatch{slabs: &u.budget.slabs}
	defer acks.flush()
	n := 0
	for ; n < len(u.held) && u.held[n].writes <= u.writes-left; n++ {
		h.mu.Lock()
		h.stored = u.held[n].totals
		h.mu.Unlock()
		for _, t := range u.held[n].trees {
			acks.done(t)
		}
	}
	u.held = slices.Delete(u.held, 0, n)
	return nil
}

func (h *SinkHandler) setStoring(storing bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.storing = storing
}

// RecordsBuffered returns how many records a [BufferedSink] keeps until they are due. It is 0 while they wait for the store instead.
func (h *SinkHandler) RecordsBuffered() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer == nil || h.storing || h.stats.Waits != "" {
		return 0
	}
	return h.stats.Records - h.stored.records
}

// pin charges the node's memory with what the sink has now.
func (u *buffer) pin() {
	bytes, _ := u.sink.Buffered()
	if bytes != u.pinned {
		u.budget.pin(int64(bytes - u.pinned))
		u.pinned = bytes
	}
}

// abandon gives up what is not stored, since its senders still have it. Behind a lossy edge they do not, so the sink gets a last try.
func (h *SinkHandler) abandon(ctx context.Context) {
	h.mu.Lock()
	late := h.late
	h.mu.Unlock()
	u := h.buffer
	u.mu.Lock()
	defer u.mu.Unlock()
	if late && len(u.held) > 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastFlush)
		defer cancel()
		if _, err := u.sink.Flush(ctx, true); err != nil {
			h.cfg.Log.Warn("the last records of a lossy edge are dropped", "err", err)
		}
	}
	if u.err == nil {
		u.err = context.Cause(ctx)
	}
	if u.pinned > 0 {
		u.budget.pin(-int64(u.pinned))
	}
	u.held, u.pinned = nil, 0
}
