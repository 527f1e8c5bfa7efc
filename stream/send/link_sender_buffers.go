package send

import (
	"weir/internal/base/wait"
	"weir/internal/record/docbuffer"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/wire"
)

// This file adds records to the send window of a link and removes them, and accounts for the memory that they pin. A
// record stays in the buffer of the batch in which it was written, and the entire buffer is charged to the node's
// memory budget until its last record is acked.
//
// The caller must hold Outlet.mu, except for finishWrite.

// windowEntry is what a sender retains of one unacked record. The record is an output of some input record, whose ack
// must wait for it. The embedded ackParent has the field tracker, which points to that input's count of unacked outputs.
// An entry holds one reference to the tracker and one to buffer.
type windowEntry struct {
	ackParent
	buffer      *memory.Buffer // holds the encoded record
	bytes       uint32
	redelivered bool // the record was sent before, and was nacked or lost with its link
	sequenced   bool // the record carries a sequence path for a downstream merge or ordered role, so it parks once handled
	// scansSinceGroupAcked counts how often the periodic Sender.scanParked has found this record unacked, although a record
	// that a downstream role acks together with it has been acked.
	scansSinceGroupAcked uint16
	keyed                bool          // the edge has a key; only then are slot and lane set
	slot                 uint8         // hash bucket of the record's key
	lane                 uint8         // finer hash bucket within the slot; the receiver may handle different lanes concurrently
	crashes              *crashHistory // nil unless a node died while it had the record
}

// canSend reports whether the link has the credit, window space and memory for a record of size bytes.
func (s *Sender) canSend(size int) bool {
	if s.draining || !s.link.CanSend() || s.health.blocked {
		s.outlet.cfg.Hooks.Sometimes("a link has no credit") // reports branch coverage to the simulator
		return false
	}
	if buf := s.pending; buf != nil {
		return len(buf.Data)+size <= cap(buf.Data)
	}
	// A sequenced record is one that carries a sequence path for a merge or an ordered role downstream. Once it is handled
	// and waits there for other records, it is called parked. Parked records do not count as in flight here.
	if s.edge.inflight == s.edge.parked {
		return true // an edge may always have one record in flight, which prevents deadlock
	}
	bufSize := newBufferBytes(size)
	if s.edge.lossy != nil && !s.edge.lossy.hasMemoryFor(bufSize) {
		return false
	}
	if s.canPin(bufSize) {
		return true
	}
	s.outlet.cfg.Hooks.Sometimes("a window has no room for another chunk")
	if s.unackedBytes*2 < s.bufferBytes && s.bufferBytes != s.bytesAtCompaction {
		s.outlet.cfg.Hooks.Sometimes("chunks are packed")
		s.compactBuffers()
	}
	return s.canPin(bufSize)
}

// newBufferBytes returns the capacity of a new batch buffer whose first record has size bytes.
func newBufferBytes(size int) int64 {
	return int64(memory.BufferCapacityFor(max(wire.BatchPrefix+size, wire.BatchBytes)))
}

// canPin reports whether the link may use size more bytes of memory.
func (s *Sender) canPin(size int64) bool {
	// Extra bytes are only for the batches. Records that are parked need others, which the budget must admit.
	mayUseBudget := s.demand.extraBytes == 0 || s.link.Parked() > 0
	return mayUseBudget && s.fitsWindow(size) || s.mayUseExtra(size)
}

// fitsWindow reports whether size more bytes are within the link's window and the node's budget.
func (s *Sender) fitsWindow(size int64) bool {
	if !s.outlet.hasMemoryFor(size) {
		s.recordMemoryShortage()
		return false
	}
	// The window's byte limit grows with the round-trip time, by linkio.DistanceFactor. It does not apply to an empty window. Nor
	// does it apply to a tap whose blocks may exceed the usual record size (BlockMax), because every worker needs a block.
	return s.bufferBytes+size <= link.MaxWindowBytes*int64(linkio.DistanceFactor(s.distance.rtt)) || s.link.Unacked() == 0 || s.outlet.cfg.BlockMax > 0
}

// sendNew sends a record for the first time, as opposed to redelivering it. parent identifies the input record whose ack
// waits for the ack of this one.
func (s *Sender) sendNew(r *wire.Record, parent ackParent, size int) {
	s.edge.trackNewRecord(r, parent.tracker)
	s.appendRecord(r, parent, size)
}

// appendRecord adds a record to the pending batch and to the send window.
func (s *Sender) appendRecord(r *wire.Record, parent ackParent, size int) {
	if s.pending == nil {
		s.pending = s.outlet.cfg.Budget.Buffers.Get(max(wire.BatchPrefix+size, wire.BatchBytes))
		s.chargeNewBuffer(int64(cap(s.pending.Data)))
		wait.Notify(s.wakeWriter)
	}
	s.demand.recordSent(r)
	// An unhealthy peer gets single records as probes, and this record is the next one.
	if s.health.probeDue {
		s.health.startProbe()
	}
	bytes := s.pending.AppendRecord(s.link.Next(), r)
	entry := s.link.Add()
	entry.ackParent = parent
	entry.buffer, entry.bytes, entry.keyed, entry.slot, entry.sequenced = s.pending, uint32(bytes), r.Keyed, r.Slot, r.SequencePath != nil
	s.pending.HasSequenced = s.pending.HasSequenced || entry.sequenced
	s.pending.HasPacked = s.pending.HasPacked || docbuffer.IsMarked(r.Body, r.Header)
	if r.Keyed {
		entry.lane = r.Lane // a finer hash bucket within the key's slot
		s.edge.keyed.slots[r.Slot].countSent(s)
	}
	s.unackedBytes += int64(bytes)
	s.edge.inflight++
	s.edge.deliveries++
}

// charge adds bytes, which may be negative, to the memory usage of the link and of its outlet. Extra bytes are released
// first.
func (s *Sender) charge(bytes int64) {
	s.bufferBytes += bytes
	if released := min(-bytes, s.demand.extraBytes); released > 0 {
		s.demand.extraBytes, bytes = s.demand.extraBytes-released, bytes+released
		s.outlet.cfg.Budget.ChargeExtra(-released)
	}
	s.outlet.charge(bytes)
}

// removeEntry removes a record from the send window. The stage is link.Absent if the record is not there.
func (s *Sender) removeEntry(seq uint64) (entry windowEntry, stage link.Stage) {
	if stage = s.link.Stage(seq); stage != link.Absent {
		entry = *s.link.At(seq)
		s.discardEntry(seq, &entry, stage)
	}
	return entry, stage
}

// discardEntry removes a record whose entry and stage the caller has looked up. Acks use it to avoid copying the entry.
func (s *Sender) discardEntry(seq uint64, entry *windowEntry, stage link.Stage) {
	switch {
	case stage == link.Parked:
		s.edge.parked--
	case entry.keyed:
		s.edge.keyed.slots[entry.slot].inflight--
	}
	s.link.Remove(seq)
}

// finishWrite is called after a batch has been written, with its size on the wire. It frees the buffer if all its
// records are acked, and moves a small batch into a smaller buffer. If the node is over budget, and the records may
// have to wait at a merge or an ordered role, it spills the buffer to disk.
func (s *Sender) finishWrite(buf *memory.Buffer, written int) {
	// If the buffer is spilled, mapped is its data mapped from disk, and spilled tracks its space there.
	var mapped []byte
	var spilled *memory.Held
	if buf.HasSequenced {
		mapped, spilled = s.outlet.held.SpillIfOverBudget(buf.Data)
	}
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	buf.Writing = false
	if _, remote := s.conn.(linkio.NetworkConn); remote && written > 0 {
		s.edge.batchBytes, s.edge.wireBytes = s.edge.batchBytes+uint64(len(buf.Data)), s.edge.wireBytes+uint64(written)
	}
	if spilled != nil {
		s.charge(s.outlet.moveToDisk(buf, mapped, spilled))
	} else if buf.Unacked > 0 && isMostlyEmpty(buf) {
		small := s.outlet.cfg.Budget.Buffers.Get(len(buf.Data))
		s.charge(int64(cap(small.Data) - cap(buf.Data)))
		large := buf.Data
		buf.MoveTo(append(small.Data[:0], large...))
		small.Data = large
		s.outlet.cfg.Budget.Buffers.Put(small)
	}
	s.freeIfEmpty(buf)
	s.outlet.wakeEmitters()
}

func isMostlyEmpty(buf *memory.Buffer) bool { return len(buf.Data)*4 <= cap(buf.Data) }

// freeIfEmpty frees a buffer that has no unacked records and is not in use.
func (s *Sender) freeIfEmpty(buf *memory.Buffer) {
	if buf.Unacked == 0 && !buf.Writing && buf != s.pending {
		s.charge(-int64(cap(buf.Data)))
		s.outlet.cfg.Budget.Buffers.Put(buf)
	}
}

// releaseRecords updates the counts for records of buf that have left the send window.
func (s *Sender) releaseRecords(buf *memory.Buffer, records, bytes int) {
	if records == 0 {
		return
	}
	s.edge.inflight -= records
	s.unackedBytes -= int64(bytes)
	buf.Unacked -= records
	buf.UnackedBytes -= bytes
	s.freeIfEmpty(buf)
}

// compactBuffers moves the unacked records out of buffers in which they take up less than a quarter. Otherwise one slow
// record would pin an entire batch.
func (s *Sender) compactBuffers() {
	for _, entry := range s.link.All {
		buf := entry.buffer
		if !s.canRelocate(buf) || buf.UnackedBytes*4 >= cap(buf.Data) || memory.BufferCapacityFor(wire.BatchPrefix+buf.UnackedBytes) >= cap(buf.Data) {
			continue
		}
		s.relocate(buf, s.outlet.cfg.Budget.Buffers.Get(wire.BatchPrefix+buf.UnackedBytes))
	}
	s.bytesAtCompaction = s.bufferBytes
}

// releaseCopied is like releaseRecords, for a record that has been copied to a buffer of its own. If the node is over
// budget, it also shrinks the old buffer once a quarter of it is unused. Otherwise a few remaining records in each
// buffer would make the node hold all the others twice.
func (s *Sender) releaseCopied(entry windowEntry) {
	buf := entry.buffer
	last := buf.Unacked == 1
	s.releaseRecords(buf, 1, int(entry.bytes))
	if last || s.outlet.hasMemoryFor(0) || !s.canRelocate(buf) {
		return
	}
	if size := wire.BatchPrefix + buf.UnackedBytes + buf.Unacked*maxReencodeGrowth; size*4 <= cap(buf.Data)*3 {
		s.relocate(buf, memory.NewBuffer(size))
	}
}

// maxReencodeGrowth is roughly how many bytes a record can grow by when it moves to another buffer. Each record is
// delta-encoded against the one before it in its buffer.
const maxReencodeGrowth = 32

// canRelocate reports whether the records of buf may be moved to another buffer.
func (s *Sender) canRelocate(buf *memory.Buffer) bool {
	return !buf.Writing && !buf.Held.OnDisk() && buf != s.pending
}

// relocate copies the unacked records of buf into the empty buffer dst, and frees buf.
func (s *Sender) relocate(buf, dst *memory.Buffer) {
	dst.SentAt = buf.SentAt
	buf.ForEachRecord(func(seq uint64, r *wire.Record) bool {
		if seq < s.link.Base() || s.link.At(seq).buffer != buf {
			return true
		}
		entry := s.link.At(seq)
		s.unackedBytes -= int64(entry.bytes) // the encoded size depends on the preceding record
		entry.buffer, entry.bytes = dst, uint32(dst.AppendRecord(seq, r))
		s.unackedBytes += int64(entry.bytes)
		return true
	})
	s.charge(int64(cap(dst.Data) - cap(buf.Data)))
	s.outlet.cfg.Budget.Buffers.Put(buf)
}
