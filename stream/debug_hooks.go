package stream

import (
	"weir/stream/internal/memory"
	"weir/topology"
)

// Hooks let the simulator and dry runs observe the links of a node, and let the simulator inject bugs. In production
// the *Hooks is nil, and each use costs one comparison.
type Hooks struct {
	// Watch receives each Event before any peer or caller can observe it. It may be called with locks held, so it must
	// return immediately and must not call into this package.
	Watch func(Event)
	// Reached is called with the name of each rare branch that is taken, for coverage. The rules of Watch apply.
	Reached func(branch string)
	// Emitted is called with a complete copy of each new record on an edge. It may be nil. The rules of Watch apply.
	Emitted func(topology.Edge, Peeked)
	// Bug is the bug to inject, in order to test that the simulator's checks detect it.
	Bug Bug
}

// Event describes something that a link, a source or a sink did. The comments on the EventKind constants say
// what the fields mean for each kind.
type Event struct {
	Kind   EventKind
	Hello         // the frame that opened the link; it provides the fields Link and Generation, which identify that opening
	Lo, Hi uint64 // usually the half-open range [Lo, Hi) of link sequence numbers
	Again  int    // for EventSent: how many of the records are being sent again
	Held   int64  // bytes of records that the node holds in memory; for EventSeen, a count instead
	Text   string // the partition, for EventSource
}

// EventKind is the type of an Event, and determines the meaning of its fields Lo and Hi. The events of a receiver leave
// Link.To empty, because it is the local node.
type EventKind uint8

// The kinds of events. Each comment starts with the component that reports the event, if there is only one. Unless stated
// otherwise, Lo and Hi are link sequence numbers, with which a link numbers the records that it carries. In the events of
// a link, Generation identifies one opening of the link. In those about a source, it is the source's generation.
const (
	_             EventKind = iota
	EventOpen               // sender: the link has opened, and may send records below Hi
	EventClose              // sender: the link has closed, and its unacked records go elsewhere; Lo is 1 if the peer is ejected
	EventSent               // sender: [Lo, Hi) are being written; the node holds Held bytes
	EventGrant              // sender: new credit; handlers took the records below Lo, and those below Hi may be sent
	EventFreed              // sender: [Lo, Hi) are acked, and no longer retained
	EventAccept             // receiver: this link generation is accepted, and may send below Hi
	EventEnd                // receiver: this link generation is no longer read
	EventTaken              // receiver: handlers took the records below Lo; those below Hi may be sent
	EventDone               // receiver: [Lo, Hi) are acked
	EventSource             // source Lo starts generation Generation of partition Text
	EventClaimed            // receiver: the tap of source Lo sends under claim number Hi, and its records are accepted
	EventLowWater           // generation Generation of source Lo is acked below Hi
	EventDropped            // sender: a lossy edge dropped Hi records; of Link, only Edge is set
	// EventSeen reports the size of a sink's dedup set for generation Generation of source Lo. The set has up to Held sequence
	// numbers for any one output of a source record, and all of them are below Hi.
	EventSeen
	EventHeld      // records were queued at an inlet, and the node holds Held bytes
	EventWithdrawn // sender: [Lo, Hi) are removed from the link without an ack, because they were nacked or cancelled
)

// Bug names a defect that the simulator can inject to test its own checks. This package defines those that cannot be
// injected from outside by wrapping a handler, a tap or a sink.
type Bug string

// The bugs that can be injected into this package.
const (
	BugCounter    Bug = "counter instead of set"    // a sender counts the ack of a redelivered output twice, so its input is acked too early
	BugLostCredit Bug = "lost credit"               // the credit for a record that a handler has taken is sometimes not returned
	BugUnfenced   Bug = "generation not fenced"     // a receiver accepts any generation of a link
	BugFreedEarly Bug = "record freed when written" // a sender retains a record only until it is written
	BugNoMarks    Bug = "a sink without marks"      // a sink ignores low-water marks, so it never evicts IDs
	BugNoVoid     Bug = "no void"                   // a role without an output sends no tombstone (a "void") to the merge
	// With BugNoShape, the records that a fork sends do not identify its shape, which is its set of branches. A merge may then
	// combine parts from different versions of the graph.
	BugNoShape   Bug = "versions mixed"
	BugOrphans   Bug = "orphans kept"    // a sender retains orphans, whose acks nobody awaits, instead of dropping them
	BugUncounted Bug = "uncounted drops" // a lossy edge does not count drops due to a full queue
)

// BugNoSpill is a bug that the simulator can inject: records that wait for other records are never spilled to disk.
const BugNoSpill Bug = "nothing spills"

// Sometimes reports to the simulator that a rare branch was taken, so that it can check that its scenarios reach the
// branch at least sometimes. h may be nil.
func (h *Hooks) Sometimes(branch string) {
	if h != nil {
		h.Reached(branch)
	}
}

// Has reports whether the bug b is injected. h may be nil.
func (h *Hooks) Has(b Bug) bool { return h != nil && h.Bug == b }

// Divert lets the simulator intercept the outputs of a handler. A handler gets the emitter for each record from
// Batch.To. While handle runs, that method returns the given emitters instead, one for each record. Divert returns
// which records are nacked afterward.
func (b *Batch) Divert(emitters []Emitter, handle func()) (nacked []bool) {
	b.simulatorEmitters = emitters
	defer func() { b.simulatorEmitters = nil }()
	handle()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.emitters[:b.Len()] {
		nacked = append(nacked, e.nackErr != nil)
	}
	return nacked
}

// traceEvent reports an event of this link to the hooks. The caller must hold Outlet.mu.
func (s *Sender) traceEvent(kind EventKind, lo, hi uint64) {
	if h := s.outlet.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: kind, Hello: s.hello, Lo: lo, Hi: hi})
	}
}

// traceClose reports that the link has closed, and whether an ejection was the reason.
func (s *Sender) traceClose() {
	var ejected uint64
	if s.closedByEjection {
		ejected = 1
	}
	s.traceEvent(EventClose, ejected, 0)
}

// traceSent reports a batch that is about to be written. The caller must hold Outlet.mu.
func (s *Sender) traceSent(buf *memory.Buffer) {
	h := s.outlet.cfg.Hooks
	if h == nil {
		return
	}
	e := Event{Kind: EventSent, Hello: s.hello, Lo: buf.Seqs[0], Hi: buf.Seqs[0] + uint64(len(buf.Seqs)), Held: s.outlet.cfg.Budget.Held()}
	for _, seq := range buf.Seqs {
		if s.link.At(seq).redelivered {
			e.Again++
		}
	}
	h.Watch(e)
}

// traceHeld reports how much memory the node holds. h may be nil.
func (h *Hooks) traceHeld(b *Budget) {
	if h != nil && h.Watch != nil {
		h.Watch(Event{Kind: EventHeld, Held: b.Held()})
	}
}

// newHeldSet returns a set of held buffers that reports to the hooks. h may be nil.
func (h *Hooks) newHeldSet(b *Budget) *memory.HeldSet {
	return &memory.HeldSet{
		Budget:      &b.memory,
		NeverSpills: h.Has(BugNoSpill),
		OnSpill:     func() { h.Sometimes("records spill to disk") },
		OnHold:      func() { h.traceHeld(b) },
	}
}

// traceDropped reports records that a lossy edge has dropped. The caller must hold Outlet.mu, and the hooks must not be
// nil.
func (l *lossyEdge) traceDropped(n int) {
	if h := l.edge.outlet.cfg.Hooks; !h.Has(BugUncounted) || !l.full { // l.full means that the edge's queue is full
		h.Watch(Event{Kind: EventDropped, Hello: Hello{Link: topology.Link{Edge: l.edge.spec}}, Hi: uint64(n)})
	}
}

// traceEvent reports an event of the source, with its low-water mark.
func (s *Source) traceEvent(kind EventKind, low uint64) {
	if h := s.cfg.Outlet.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: kind, Hello: Hello{Generation: s.cfg.Gen}, Lo: s.cfg.ID, Hi: low, Text: s.cfg.Partition})
	}
}

// traceEvent reports an event of this link to the hooks, with the link sequence numbers below which handlers
// have taken records (Lo) and the sender has credit (Hi). The caller must hold Inlet.mu.
func (r *Receiver) traceEvent(kind EventKind) {
	if h := r.inlet.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: kind, Hello: r.linkInfo(), Lo: r.link.TakenBelow(), Hi: r.link.CreditLimit()})
	}
}

// traceDone reports records that are about to be acked.
func (r *Receiver) traceDone(lo, hi uint64) {
	if h := r.inlet.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: EventDone, Hello: r.linkInfo(), Lo: lo, Hi: hi})
	}
}
