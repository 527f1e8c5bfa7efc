package send

import (
	"slices"

	"weir/internal/base/wait"
	"weir/stream/internal/link"
	"weir/stream/internal/linkio"
	"weir/stream/wire"
)

// A BufferedSink collects records in memory, and withholds its acks until it has stored them as one large object. That
// could stall an upstream role that needs those acks, for example because its window is full or its input has ended.
// FLUSH frames tell the sink when to store early:
//
//  1. Every receiver reports the round-trip time from its role to the sinks in its WINDOW frames, which grant credit. A
//     BufferedSink reports an artificial, very long time. Each role includes that time in its own reports, so every
//     sender upstream can tell that its link leads to a BufferedSink.
//  2. When such a sender cannot proceed without acks, it waits until the receiver's handler has processed the records
//     in question, and then sends FLUSH.
//  3. A role that receives FLUSH forwards it under the same rule, until it reaches the sink.
//
// A FLUSH whose only reason is the end of the input says so, and waits at each edge until all records of that edge are
// handled. A sink that infers its columns would otherwise do so without a record that is slow, or that needs a retry.
//
// A sender repeats FLUSH for as long as it waits, so no node needs to remember one. Links that lead to no BufferedSink
// never send it.

// flushSender tracks whether a sender needs to send FLUSH, in link sequence numbers. Protected by Outlet.mu.
type flushSender struct {
	link.SendOnly
	sender         *Sender
	blockedAtSeq   uint64 // the next number when an emit last blocked; if a record was sent since, the wait is over
	requestedBelow uint64 // something is waiting for the acks of the records below this
	handledBelow   uint64 // all records below this have been handled
	upstreamEnded  bool   // the link has yet to forward a FLUSH for the end of the input
	awaitsEdge     bool   // such a FLUSH waits for pending records of the edge
}

// inputEndFlush is the FLUSH frame for the end of the input. It differs by having a body.
var inputEndFlush = []byte{byte(wire.TypeFlush), 0, 0, 0, 1, 1}

// sourceCounts counts the sources that emit into an outlet, by state. A source reads one partition of a tap. Protected
// by Outlet.mu.
type sourceCounts struct {
	running int // sources whose Run has not returned
	ended   int // running sources that have stopped reading
	blocked int // running sources that need acks before they can continue
}

// feedsBufferedSink reports whether a BufferedSink is downstream of the link.
func (s *Sender) feedsBufferedSink() bool { return s.distance.rtt >= linkio.BufferedSinkRTT }

// FeedsBuffer reports whether a [stream.BufferedSink] is downstream, and therefore delays the acks of the outlet's records.
func (o *Outlet) FeedsBuffer() bool { return o.DownstreamRTT() >= linkio.BufferedSinkRTT }

// RequestFlush requests a FLUSH on each link that has unacked records for a BufferedSink.
func (o *Outlet) RequestFlush() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forEachLinkAwaitingFlush((*Sender).requestFlush)
}

// requestFlush makes the link send FLUSH once its current records have been handled, unless a FLUSH for earlier records
// is still pending.
func (s *Sender) requestFlush() {
	if s.flush.requestedBelow <= s.link.Base() {
		s.flush.requestedBelow = s.link.Next()
	}
	wait.Notify(s.wakeWriter)
}

// hasAckWaiter reports whether something other than a blocked emit is waiting for the link's acks. That may be a drain,
// a removed edge, a source that is blocked, or a slot of a keyed edge that is moving to another node. If
// cfg.Awaited is set, a client of the tap waits for the ack of every record.
func (s *Sender) hasAckWaiter() bool {
	sources, k := s.outlet.sources, s.edge.keyed
	if s.draining || s.edge.closed || s.outlet.cfg.Awaited || sources.blocked > 0 {
		return true
	}
	// An emit never blocks on a lossy edge, but drops its record. The link therefore needs acks as soon as its window is
	// full, or it lacks the memory for two more of the smallest batches.
	if l := s.edge.lossy; l != nil {
		return s.link.IsFull() || !l.hasMemoryFor(2*newBufferBytes(0))
	}
	// When a slot gets a new owner, its further records wait in a queue until those on this link are acked.
	return k != nil && slices.ContainsFunc(k.queuedSlots, func(slot uint8) bool { return k.slots[slot].inflightOn == s && k.slots[slot].owner != s })
}

func (f *flushSender) MayHaveFrames() bool { return f.sender.feedsBufferedSink() }

// advanceHandled brings handledBelow up to date.
func (f *flushSender) advanceHandled() {
	s := f.sender
	f.handledBelow = max(f.handledBelow, s.link.Base())
	for f.handledBelow < s.link.Next() && s.link.Stage(f.handledBelow) != link.Unhandled {
		f.handledBelow++
	}
}

// appendInputEnd appends the FLUSH for the end of the input, if it is due. The link that finishes last sends it first,
// because on another link it could overtake the last outputs. The others follow when that link has its acks, or else
// after their next keepalive.
func (f *flushSender) appendInputEnd(frames []byte) []byte {
	s, sources := f.sender, f.sender.outlet.sources
	if s.link.Unacked() == 0 {
		f.upstreamEnded, f.awaitsEdge = false, false
		for _, other := range s.edge.senders {
			if other.flush.awaitsEdge {
				wait.Notify(other.wakeWriter)
			}
		}
		return frames
	}
	hasEnded := f.upstreamEnded || sources.ended > 0 && sources.ended == sources.running
	f.awaitsEdge = hasEnded && s.edge.hasPendingRecords()
	if !hasEnded || f.awaitsEdge {
		return frames
	}
	f.upstreamEnded = false
	return append(frames, inputEndFlush...)
}

// hasPendingRecords reports whether a record is unhandled on some link, or is in the backoff after a failed attempt.
// Unlike the wait for an unavailable service, that backoff has an end.
func (e *outboundEdge) hasPendingRecords() bool {
	for _, s := range e.senders {
		s.flush.advanceHandled()
		if s.flush.handledBelow < s.link.Next() {
			return true
		}
	}
	return slices.ContainsFunc(e.plain.retries, func(u unassignedRecord) bool {
		return !u.isPostponed && u.failure != nil && u.failure.usedAttempt
	})
}

// AppendFrames appends FLUSH if it is due, and then clears the request.
func (f *flushSender) AppendFrames(frames []byte) []byte {
	s := f.sender
	if !s.feedsBufferedSink() {
		return frames
	}
	if f.requestedBelow <= s.link.Base() && s.hasAckWaiter() {
		f.requestedBelow = s.link.Next()
	}
	f.advanceHandled()
	// FLUSH is due if the records for which it was requested are handled but not yet acked. It is also due if an emit is
	// still blocked, and all unacked records are handled.
	due := f.requestedBelow > s.link.Base() && f.handledBelow >= f.requestedBelow ||
		f.blockedAtSeq == s.link.Next() && f.handledBelow == s.link.Next() && s.link.Unacked() > 0
	if due {
		f.requestedBelow, f.blockedAtSeq = 0, 0
	}
	if s.isFlushDueForBatches(f.handledBelow) || due {
		return wire.AppendFlush(frames)
	}
	return f.appendInputEnd(frames)
}

// forEachLinkAwaitingFlush calls fn for each link that has unacked records for a BufferedSink. The caller must hold
// o.mu.
func (o *Outlet) forEachLinkAwaitingFlush(fn func(*Sender)) {
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.feedsBufferedSink() && s.link.Unacked() > 0 {
				fn(s)
			}
		}
	}
}

// flushIfBlocked is called when an emitter blocks with a record of size bytes. It requests a FLUSH on the links that
// are short of window or memory, which only acks can free. A mere lack of credit is no reason to flush, because credit
// returns when a handler takes a record. The caller must hold o.mu.
func (o *Outlet) flushIfBlocked(size int) {
	o.forEachLinkAwaitingFlush(func(s *Sender) {
		// Memory is short if the receiving node is over its budget, or if this link may not retain another buffer.
		if s.link.IsFull() || s.peerOverBudget || !s.canPin(newBufferBytes(size)) {
			s.flush.blockedAtSeq = s.link.Next()
			wait.Notify(s.wakeWriter)
		}
	})
}

// addSourceCounts adds delta to the outlet's source counts, and makes the links reconsider a FLUSH.
func (o *Outlet) addSourceCounts(delta sourceCounts) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sources = sourceCounts{o.sources.running + delta.running, o.sources.ended + delta.ended, o.sources.blocked + delta.blocked}
	o.forEachLinkAwaitingFlush(func(s *Sender) { wait.Notify(s.wakeWriter) })
}

// ForwardInputEnd is RequestFlush for the end of the input.
func (o *Outlet) ForwardInputEnd() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forEachLinkAwaitingFlush(func(s *Sender) {
		s.flush.upstreamEnded = true
		wait.Notify(s.wakeWriter)
	})
}

// Quiesce returns the number of the outlet's unacked records. It does not wait for them, so after a pause the caller polls it,
// like the inlets, sinks and sources, until all have none. It may also
// ask the downstream [stream.BufferedSink]s, which collect records before they store them, to flush.
//
// Normally only a tap's outlet starts that request, and each later role forwards it after its last record. If every role
// started one, the sink would store many small objects. A lossy edge needs its own request, because no tap waits for the
// acks of its records.
func (o *Outlet) Quiesce() (records int) {
	for _, e := range o.Stats() {
		if !e.Lossy || e.Links > 0 { // the records of a lossy edge without links have nowhere to go, so do not wait for them
			records += int(e.Inflight)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forEachLinkAwaitingFlush(func(s *Sender) {
		if o.sources.running > 0 || s.edge.lossy != nil { // only a tap's outlet has running sources
			s.requestFlush()
		}
	})
	return records
}
