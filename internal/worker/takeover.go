package worker

// This file tells the inlet how many records each handler can work on, so that the others stay where an idle node can take
// them over. Modes line and each, and endpoints, need no report, because their capacity lets no record wait in the handler.

import (
	"context"
	"time"

	"weir/internal/record/takeover"
	"weir/stream"
)

// CallSlots implements takeover.SlotReporter.
func (h *poolHandler) CallSlots() takeover.Slots { return h.pool.CallSlots() }

// CallSlots implements takeover.SlotReporter.
func (h *batchingHandler) CallSlots() takeover.Slots {
	return takeover.Slots{Calls: len(h.queue.perProcess), BatchLines: h.queue.limits.Lines, UnusedLines: int(h.unusedLines.Load())}
}

// CallSlots implements takeover.SlotReporter.
func (h *cachingHandler) CallSlots() takeover.Slots {
	slots := takeover.Slots{Calls: cap(h.callSlots)}
	if h.batched || h.callsFrames {
		slots = takeover.SlotsOf(h.inner)
	}
	slots.HasCache, slots.CacheTime = true, 2*time.Duration(h.storeNanos.Load()) // A lookup takes at most as long as a write.
	return slots
}

// recordStoreTime updates storeNanos.
func (h *cachingHandler) recordStoreTime(took time.Duration) {
	previous := h.storeNanos.Load()
	h.storeNanos.Store(previous + (int64(took)-previous)/4)
}

// acquireOrReturn takes a slot of a semaphore for a record that has had no call. If the wait is long, and other nodes could
// take the record, it fails with the error that returns the record to its sender.
func acquireOrReturn(ctx context.Context, permit *takeover.Permit, semaphore chan struct{}) error {
	err := takeover.Send(ctx, permit, semaphore, struct{}{})
	if err == takeover.ErrBusy {
		return stream.Retry(0, err)
	}
	return err
}

// permit returns the permit to return the record of a line that waits for a call slot, or nil.
func (l *lineRequest) permit(ctx context.Context) *takeover.Permit {
	if !l.isEntireRecord {
		return l.groupPermit
	}
	return takeover.Peek(ctx)
}

// Preload starts one process of a function ahead of its first record. It does nothing for any other program.
func (c poolControl) Preload(ctx context.Context) {
	if c.imports != nil {
		c.pool.Preload(ctx)
	}
}
