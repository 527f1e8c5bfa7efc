package datapath

import (
	"weir/stream"
	"weir/stream/internal/memory"
	"weir/topology"
)

// Hooks let the simulator and dry runs observe the links of a node, and let the simulator inject bugs. In production
// the *Hooks is nil, and each use costs one comparison.
type Hooks struct {
	// Watch receives each Event before any peer or caller can observe it. It may be called with locks held, so it must
	// return immediately and must not call into the data path.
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

// Bug names a defect that the simulator can inject to test its own checks. The data path defines those that cannot be
// injected from outside by wrapping a handler, a tap or a sink.
type Bug string

// The bugs that can be injected into the data path.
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
	BugOrphans   Bug = "orphans kept"      // a sender retains orphans, whose acks nobody awaits, instead of dropping them
	BugUncounted Bug = "uncounted drops"   // a lossy edge does not count drops due to a full queue
	BugNoSpill   Bug = "nothing spills"    // records that wait for other records are never spilled to disk
	BugSlotEarly Bug = "slot opened early" // the new owner of a slot receives records while the previous owner still has some
)

// Sometimes reports to the simulator that a rare branch was taken, so that it can check that its scenarios reach the
// branch at least sometimes. h may be nil.
func (h *Hooks) Sometimes(branch string) {
	if h != nil {
		h.Reached(branch)
	}
}

// Has reports whether the bug b is injected. h may be nil.
func (h *Hooks) Has(b Bug) bool { return h != nil && h.Bug == b }

// TraceHeld reports how much memory the node holds. h may be nil.
func (h *Hooks) TraceHeld(b *Budget) {
	if h != nil && h.Watch != nil {
		h.Watch(Event{Kind: EventHeld, Held: b.Held()})
	}
}

// NewHeldSet returns a set of held buffers that reports to the hooks. h may be nil.
func (h *Hooks) NewHeldSet(b *Budget) *memory.HeldSet {
	return &memory.HeldSet{
		Budget:      &b.Memory,
		NeverSpills: h.Has(BugNoSpill),
		OnSpill:     func() { h.Sometimes("records spill to disk") },
		OnHold:      func() { h.TraceHeld(b) },
	}
}

// PeekBytesMax is how many bytes of each body a send.Peek copies. That is as much as a person can read, and too little to slow
// down the edge.
const PeekBytesMax = 4 << 10

// Peeked is a copy of a record that a send.Peek has sampled.
type Peeked struct {
	ID         stream.ID // the record's ID, except that the hash of the body (Sum) is left 0
	stream.Out           // the body, key and headers; Body is truncated to PeekBytesMax
	Bytes      int       // size of the complete body
}
