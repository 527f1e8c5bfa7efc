package send

import (
	"context"
	"slices"
	"sync/atomic"

	"weir/stream/internal/acktrack"
	"weir/stream/wire"
	"weir/topology"
)

// A lossy edge never slows down its role. No emitter blocks on it, and no input waits for its acks. A record that no
// link can take goes into a small queue, and if that is full, either the newest or the oldest record is dropped. The
// unacked records of a link that closes are dropped too. A record that a handler rejects is retried as on any other
// edge.

const (
	// maxLossyQueued limits the records of a lossy edge that wait for a link, and separately those that wait for a
	// retry. The queue bridges the time until a new link has credit.
	maxLossyQueued = 256
	// lossyMemoryDivisor limits all lossy edges together to 1/lossyMemoryDivisor of the outlet's memory, so that
	// stalled ones leave enough for the other edges.
	lossyMemoryDivisor = 4
)

// lossyEdge implements the sending side of a lossy edge. Like the other implementations of the interface edgeKind, it
// decides which link gets a record, but it drops records instead of blocking. Every record that it accepts is
// eventually either acked or counted in dropped. Protected by Outlet.mu.
//
// A lossyEdge reuses edge.plain, the logic of an ordinary edge without a key, to select the least loaded link. It also
// uses three lists of edge.plain:
//
//   - unassigned is the queue of records that have no link yet.
//   - retries has the rejected records whose backoff is still running.
//   - nacked has the rejected records that are due to be resent.
type lossyEdge struct {
	edge       *outboundEdge
	dropPolicy topology.Lossy
	// tracker counts the edge's unacked records. An output normally holds a reference to the ack tracker of its input, which
	// delays the input's ack. The outputs on this edge refer to this tracker instead, so that no input waits for them.
	tracker     acktrack.Tracker
	queuedBytes int64 // memory used by the records that wait for a link
	full        bool  // the queue was found to be full; cleared when a link may have gained capacity
	// While the queue is full, replaceOldest uses it as a ring buffer, in which oldestIndex is the index of the oldest
	// record. usedAsRing is then set, and restoreOrder must run before the queue is read.
	oldestIndex int
	usedAsRing  bool
	dropped     uint64
}

// lossyEdges is the set of open lossy edges of an outlet. They receive an output after the other edges of its port.
type lossyEdges []*lossyEdge

// sendItem passes an output to the lossy edges of its port. It reports false if the port has none.
func (ls lossyEdges) sendItem(item *Output) (sent bool) {
	for _, l := range ls {
		if l.edge.spec.Port == item.Port {
			r := l.edge.withForkPath(item.Record) // lets a sink tell this edge's copy of the record from those on other edges
			l.sendOrDrop(&r)
			sent = true
		}
	}
	return sent
}

func (l *lossyEdge) emitRecord(_ context.Context, r wire.Record, _ ackParent) (bool, error) {
	l.sendOrDrop(&r)
	return true, nil
}

// canAccept always succeeds, because a record for which there is no capacity is dropped.
func (l *lossyEdge) canAccept(int, bool) bool                { return true }
func (l *lossyEdge) sendAccepted(r wire.Record, _ ackParent) { l.sendOrDrop(&r) }

// sendOrDrop puts a record on a link, queues it, or drops it. The record's input does not wait for its ack.
func (l *lossyEdge) sendOrDrop(r *wire.Record) {
	// Fast path for a stalled edge: the policy LossyNewest drops r, and LossyOldest overwrites the oldest record.
	if l.full && (l.dropPolicy == topology.LossyNewest || l.replaceOldest(r)) {
		l.edge.records++ // the edge's statistics count dropped records too
		l.countDropped(1)
		return
	}
	size := wire.RecordBytes(r)
	l.edge.trackNewRecord(r, &l.tracker)
	if s := l.edge.plain.bestSender(size); s != nil {
		s.appendRecord(r, ackParent{tracker: &l.tracker}, size)
	} else {
		l.enqueueOrDrop(r, size)
	}
}

// handleLinkClosed drops the link's unacked records.
func (l *lossyEdge) handleLinkClosed(s *Sender, _ bool) {
	l.edge.inflight -= s.link.Unacked()
	l.untrackAndCountDropped(s.link.Unacked())
	s.charge(-s.bufferBytes) // return the memory of the link's buffers to the node's memory budget
}

// dropAll drops all unacked records of the edge, so that a stalled branch cannot keep a removed edge alive.
func (l *lossyEdge) dropAll() {
	e, p := l.edge, &l.edge.plain
	l.untrackAndCountDropped(e.unackedCount())
	for _, u := range slices.Concat(p.unassigned, p.nacked, p.retries) {
		l.edge.outlet.charge(-int64(cap(u.buffer.Data)))
	}
	p.unassigned, p.nacked, p.retries = nil, nil, nil
	l.queuedBytes, l.full, l.oldestIndex, l.usedAsRing = 0, false, 0, false
	for _, s := range e.senders {
		for s.link.Unacked() > 0 {
			s.cancelRecord(s.link.Base())
		}
	}
}

// untrackAndCountDropped counts n records as dropped, and releases the references that they hold to l.tracker.
func (l *lossyEdge) untrackAndCountDropped(n int) {
	atomic.AddInt32(&l.tracker.Refs, -int32(n))
	l.countDropped(n)
}

// countDropped counts n records as dropped. It is kept short so that it is inlined.
func (l *lossyEdge) countDropped(n int) {
	l.dropped += uint64(n)
	if l.edge.outlet.cfg.Hooks != nil {
		l.traceDropped(n)
	}
}

// enqueueOrDrop queues a record until a link can take it. If the queue is full, the drop policy decides whether this
// record or the oldest ones are dropped.
func (l *lossyEdge) enqueueOrDrop(r *wire.Record, size int) {
	p := &l.edge.plain
	l.restoreOrder()
	fits := func() bool { return len(p.unassigned) < maxLossyQueued && l.hasMemoryFor(int64(wire.BatchPrefix+size)) }
	for l.dropPolicy == topology.LossyOldest && len(p.unassigned) > 0 && !fits() {
		capacity := int64(cap(p.unassigned[0].buffer.Data))
		l.edge.outlet.charge(-capacity)
		l.popOldest(capacity)
		l.untrackAndCountDropped(1)
	}
	if !fits() {
		l.full = true
		l.untrackAndCountDropped(1)
		return
	}
	u := l.edge.outlet.newUnassigned(r, ackParent{tracker: &l.tracker})
	l.queuedBytes += int64(cap(u.buffer.Data))
	p.unassigned = append(p.unassigned, u)
	l.full = len(p.unassigned) == maxLossyQueued
}

// replaceOldest overwrites the oldest queued record with r, reusing its buffer. It reports false if the queue is not at
// its maximum length, or if that buffer is too small.
func (l *lossyEdge) replaceOldest(r *wire.Record) bool {
	p := &l.edge.plain
	if len(p.unassigned) < maxLossyQueued {
		return false
	}
	u := &p.unassigned[l.oldestIndex]
	if cap(u.buffer.Data) < wire.BatchPrefix+wire.RecordBytes(r) {
		return false
	}
	u.buffer.ReplaceRecord(r)
	l.usedAsRing = true
	l.oldestIndex = (l.oldestIndex + 1) % maxLossyQueued
	return true
}

// restoreOrder turns the ring buffer of replaceOldest back into a queue that starts with the oldest record.
// replaceOldest writes only the encoded form of a record, so restoreOrder also decodes the records that it wrote.
func (l *lossyEdge) restoreOrder() {
	p := &l.edge.plain
	if !l.usedAsRing {
		return
	}
	p.unassigned = slices.Concat(p.unassigned[l.oldestIndex:], p.unassigned[:l.oldestIndex])
	l.oldestIndex, l.usedAsRing = 0, false
	for i := range p.unassigned {
		if u := &p.unassigned[i]; u.buffer.DecodedCount == 0 { // the buffer was overwritten since it was last decoded
			u.buffer.DecodeRecord(0, &u.rec)
		}
	}
}

// popOldest removes the oldest queued record, whose buffer had the given size.
func (l *lossyEdge) popOldest(bytes int64) {
	p := &l.edge.plain
	l.queuedBytes -= bytes
	p.unassigned[0] = unassignedRecord{} // drop the reference to its buffer
	p.unassigned = p.unassigned[1:]
}

// sendQueued moves as many waiting records as possible to links. It is called whenever a link may have gained capacity.
func (l *lossyEdge) sendQueued() {
	p := &l.edge.plain
	l.full = false
	l.restoreOrder()
	for len(p.unassigned) > 0 {
		size := int64(cap(p.unassigned[0].buffer.Data))
		if !p.trySend(&p.unassigned[0]) {
			break
		}
		l.popOldest(size)
	}
	p.sendNacked()
}

// hasMemoryFor reports whether the edge may use size more bytes of memory for records that are queued or in
// flight.
func (l *lossyEdge) hasMemoryFor(size int64) bool {
	used := l.queuedBytes + size
	for _, s := range l.edge.senders {
		used += s.bufferBytes
	}
	return used <= l.memoryLimit() && l.edge.outlet.hasMemoryFor(size)
}

// memoryLimit returns the number of bytes that one lossy edge may use.
func (l *lossyEdge) memoryLimit() int64 {
	// cfg.Share is the outlet's part of the memory budget, in bytes.
	return l.edge.outlet.cfg.Share / lossyMemoryDivisor / int64(max(len(l.edge.outlet.lossy), 1))
}

// shouldDropNacked reports whether a record that a handler rejected must be dropped, because too many records already
// wait for a retry.
func (l *lossyEdge) shouldDropNacked(code wire.Code) bool {
	if code == wire.CodeStop { // a nack that stops the run must not be lost
		return false
	}
	used := int64(0)
	for _, u := range slices.Concat(l.edge.plain.nacked, l.edge.plain.retries) {
		used += int64(cap(u.buffer.Data))
	}
	return l.edge.requeuedCount() >= maxLossyQueued || used >= l.memoryLimit()
}
