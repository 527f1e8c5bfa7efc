package stream

import (
	"sync"
	"sync/atomic"

	"weir/stream/wire"
)

// Backpressure cannot limit the records that wait at a merge or an ordered role, because the records that they are
// waiting for may be queued after them. Instead, a buffer that would take a node over its memory budget is spilled: it
// is appended to a temporary file, a spillSegment, and used through a memory mapping from then on. That can happen at
// three points: when a sender has written the buffer to its link, when the merge or ordered role receives it, and when
// a handler emits it.
//
// To charge a buffer is to count its bytes against the budget. A spilled buffer stays charged. Its bytes are left out
// when a node decides whether to spill another buffer, but they count when it decides whether to accept more input, so
// they eventually stop the tap.

// BugNoSpill is a bug that the simulator can inject: records that wait for other records are never spilled to disk.
const BugNoSpill Bug = "nothing spills"

// minHeldOutputBytes is the size from which an output that waits for its handler to return is charged to the budget,
// and may be spilled. Smaller ones are not worth a write.
const minHeldOutputBytes = 1 << 10

// mergePartOverhead is the memory, in bytes, that a record needs in addition to its body while it waits at a merge: its
// groupPart and ack tracker, and an assemblyGroup with its map entry.
const mergePartOverhead = 768

// heldBuffers is the set of buffers that an inlet or an outlet holds for records on their way to a merge or an ordered
// role. An inlet adds buffers both in memory and on disk. An outlet adds only spilled ones, and charges all its buffers
// itself. The set releases its buffers when the role stops. It is safe for concurrent use.
type heldBuffers struct {
	budget *Budget
	hooks  *Hooks
	// receivedBytes is the total size of the received batches among the buffers, whether in memory or on disk. It includes
	// an allowance for the bookkeeping of each record, queuedRecordOverhead or mergePartOverhead.
	receivedBytes atomic.Int64

	mu             sync.Mutex
	buffers        map[*heldBuffer]struct{}
	closed         bool
	segmentsToFree []*spillSegment // one for each buffer that was still spilled at close, until freeDisk
}

// heldBuffer is the accounting for one buffer in a heldBuffers. A nil *heldBuffer stands for an untracked buffer.
type heldBuffer struct {
	set           *heldBuffers
	charged       int64         // bytes that the set has charged to the budget; 0 for a buffer of an outlet
	spilled       int64         // bytes on disk
	receivedBytes int64         // its contribution to heldBuffers.receivedBytes
	segment       *spillSegment // nil if the buffer is in memory
}

// withinBudget reports whether the node would stay within its memory budget with extra more bytes.
func (s *heldBuffers) withinBudget(extra int64) bool {
	return s.budget.Held()+extra <= s.budget.limit || s.hooks.Has(BugNoSpill) // Budget.Held counts only the bytes in memory
}

// spillIfOverBudget copies buf, which is already charged, to disk if the node is over its budget. It returns the mapped
// copy and its accounting. Otherwise both results are nil.
func (s *heldBuffers) spillIfOverBudget(buf []byte) ([]byte, *heldBuffer) {
	if s.withinBudget(0) {
		return nil, nil
	}
	return s.writeToDisk(buf)
}

// writeToDisk returns a mapped copy of buf on disk. Both results are nil if the write fails.
func (s *heldBuffers) writeToDisk(buf []byte) ([]byte, *heldBuffer) {
	mapped, seg := s.budget.spill.write(buf)
	if seg == nil {
		return nil, nil
	}
	s.hooks.Sometimes("records spill to disk") // reports branch coverage to the simulator
	return mapped, &heldBuffer{set: s, spilled: int64(len(buf)), segment: seg}
}

// add tracks and charges a buffer until it is released. It reports false if the role has stopped, in which case the
// buffer must not be used.
func (s *heldBuffers) add(held *heldBuffer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.addLocked(held)
}

// addIfWithinBudget is like add, but also reports false if the buffer does not fit into the budget. It checks under the
// lock, because otherwise all handlers that wait for the lock would claim the same free memory.
func (s *heldBuffers) addIfWithinBudget(held *heldBuffer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.withinBudget(held.charged) && s.addLocked(held)
}

func (s *heldBuffers) addLocked(held *heldBuffer) bool {
	if s.closed {
		if held.segment != nil {
			s.budget.spill.free(held.segment)
		}
		return false
	}
	if s.buffers == nil {
		s.buffers = make(map[*heldBuffer]struct{})
	}
	s.buffers[held] = struct{}{}
	s.budget.spill.bytes.Add(held.spilled)
	s.budget.charge(held.charged)
	return true
}

// holdOrSpill charges buf to the budget. If it does not fit, holdOrSpill also returns a mapped copy on disk, which the
// caller must use instead of buf. inspect, which may be nil, is called with that copy before close can free it.
func (s *heldBuffers) holdOrSpill(buf []byte, inspect func(mapped []byte)) (mapped []byte, held *heldBuffer) {
	if held = (&heldBuffer{set: s, charged: int64(cap(buf))}); !s.addIfWithinBudget(held) {
		var onDisk *heldBuffer
		if mapped, onDisk = s.writeToDisk(buf); onDisk != nil {
			held = onDisk
			if held.charged = held.spilled; inspect != nil {
				inspect(mapped)
			}
		}
		if !s.add(held) {
			return nil, nil
		}
	}
	s.hooks.traceHeld(s.budget) // report the memory in use to the simulator
	return mapped, held
}

// close uncharges all buffers. The spilled ones stay readable until freeDisk.
func (s *heldBuffers) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for held := range s.buffers {
		if held.uncharge(); held.onDisk() {
			s.segmentsToFree = append(s.segmentsToFree, held.segment)
		}
	}
	s.buffers, s.closed = nil, true
}

// freeDisk frees the disk space of the buffers that were still spilled at close.
func (s *heldBuffers) freeDisk() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seg := range s.segmentsToFree {
		s.budget.spill.free(seg)
	}
	s.segmentsToFree = nil
}

// release uncharges and frees the buffer, unless heldBuffers.close has already done so.
func (held *heldBuffer) release() {
	if held == nil {
		return
	}
	held.set.mu.Lock()
	defer held.set.mu.Unlock()
	if !held.set.closed {
		delete(held.set.buffers, held)
		held.set.receivedBytes.Add(-held.receivedBytes)
		if held.uncharge(); held.onDisk() {
			held.set.budget.spill.free(held.segment)
		}
	}
}

func (held *heldBuffer) uncharge() {
	held.set.budget.charge(-held.charged)
	held.set.budget.spill.bytes.Add(-held.spilled)
}

// onDisk reports whether the buffer is spilled.
func (held *heldBuffer) onDisk() bool { return held != nil && held.segment != nil }

// dropPages should be called after the buffer has been read, so that a spilled buffer does not stay in memory.
func (held *heldBuffer) dropPages() {
	if held != nil {
		held.segment.dropPages()
	}
}

// holdReceived charges a batch that a merge or an ordered role has received, and spills it if necessary. No record of
// it may have been decoded yet. The caller must not hold Inlet.mu.
func (h *heldBuffers) holdReceived(rb *receivedBatch, isOrdered bool) {
	var batch wire.Batch
	mapped, held := h.holdOrSpill(rb.buffer.data, func(mapped []byte) {
		batch, _ = wire.ParseBatch(mapped[wire.HeaderBytes:]) // cannot fail: the receiver has parsed the same bytes
	})
	if mapped != nil {
		h.budget.buffers.put(rb.buffer)
		rb.buffer, rb.decoder = &batchBuffer{data: mapped}, batch
		if rb.receiver.firstRelease {
			rb.decoder.FromFirstRelease() // the sender runs weir's first version, 0.1.0, whose batch format differs
		}
	}
	if rb.buffer.held = held; held != nil {
		overhead := int64(mergePartOverhead)
		if isOrdered {
			overhead = queuedRecordOverhead
		}
		held.receivedBytes = held.charged + int64(rb.remaining)*overhead
		h.receivedBytes.Add(held.receivedBytes)
	}
}

// moveToDisk switches a buffer of the outlet to the copy that spillIfOverBudget has made. It returns the change in the
// bytes to charge. The caller must hold o.mu.
func (o *Outlet) moveToDisk(buf *batchBuffer, mapped []byte, held *heldBuffer) (delta int64) {
	if held == nil || !o.held.add(held) {
		return 0
	}
	delta = int64(len(mapped) - cap(buf.data))
	o.cfg.Budget.buffers.put(&batchBuffer{data: buf.data})
	buf.data, buf.held, buf.decodedCount, buf.decoder = mapped, held, 0, wire.Batch{}
	return delta
}

// closeHeldBuffers frees the spilled buffers of a closed outlet, once its last link has closed. The caller must hold
// o.mu.
func (o *Outlet) closeHeldBuffers() {
	for _, e := range o.edges {
		if len(e.senders) > 0 {
			return
		}
	}
	o.held.close()
	o.held.freeDisk()
}

// chargeLastOutput charges the emitter's newest output to the budget, and spills it if necessary. It is called upstream
// of a merge or an ordered role, where no output is sent until the handler returns, so that outputs can pile up. e.buf
// holds the output's body, followed by its key. The caller must hold Batch.mu.
func (e *recordEmitter) chargeLastOutput() {
	if len(e.buf) < minHeldOutputBytes {
		return
	}
	mapped, held := e.batch.inlet.heldBuffers.holdOrSpill(e.buf, nil)
	e.batch.heldOutputs = append(e.batch.heldOutputs, held)
	if n := len(e.pendingOutput.Body); mapped != nil {
		if e.pendingOutput.Body = mapped[:n:n]; e.pendingOutput.Key != nil {
			e.pendingOutput.Key = mapped[n:]
		}
	}
}
