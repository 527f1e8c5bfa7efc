package stream

import "weir/topology"

// Hooks let the simulator and a dry run watch a node's links. In production the pointer is nil, and each use
// costs one comparison.
type Hooks struct {
	// Watch gets each Event before any peer or caller learns of it. It may be called under locks: it must return at
	// once and call nothing of this package.
	Watch func(Event)
	// Reached is told the name of each rare branch that is taken; as Watch.
	Reached func(branch string)
	// Emitted gets a whole copy of each new record of an edge; as Watch. It may be nil.
	Emitted func(topology.Edge, Peeked)
	// Bug is planted, to test the checks of the simulator.
	Bug Bug
}

// Event is what a link or a source did.
type Event struct {
	Kind EventKind
	Hello
	Lo, Hi uint64
	Again  int // EventSent: how many of the records were sent before
	Held   int64
	Text   string
}

// EventKind says what happened, and what Lo and Hi of an Event mean. Those of a receiver do not
// have Link.To: it is the node.
type EventKind uint8

// The kinds of events.
const (
	_              EventKind = iota
	EventOpen                // sender: the link may send below Hi
	EventClose               // sender: its un-acked records go elsewhere
	EventSent                // sender: link seqs [Lo, Hi) are on their way; the node's windows hold Held bytes
	EventGrant               // sender: all below Lo were taken, those below Hi may be sent
	EventFreed               // sender: link seqs [Lo, Hi) are kept no longer
	EventAccept              // receiver: this generation is read from now on; it may send below Hi
	EventEnd                 // receiver: this generation is read no more
	EventTaken               // receiver: all below Lo were taken for handlers, those below Hi may be sent
	EventDone                // receiver: link seqs [Lo, Hi) are acked
	EventSource              // source Lo begins generation Generation of its partition Text
	EventClaimed             // receiver: records of source Lo with claim Hi are taken right from its tap
	EventLowWater            // source Lo is acked below Hi in generation Generation
	EventDropped             // sender: a lossy edge dropped Hi records; of Link there is only Edge
	EventSeen                // sink: of generation Generation of source Lo it remembers Held roots by one path, all below Hi
	EventHeld                // records have begun to wait at an inlet, and the node holds Held bytes
	EventWithdrawn           // sender: link seqs [Lo, Hi) leave the link without an ack, since they are nacked or cancelled
)

// Bug is the name of a bug that the simulator can plant, to test its checks. These are the ones that it cannot plant from
// outside, by wrapping a handler, a tap or a sink.
type Bug string

// The bugs of this package.
const (
	BugCounter    Bug = "counter instead of set"    // the acks of both deliveries of an output count
	BugLostCredit Bug = "lost credit"               // a taken record's credit sometimes does not come back
	BugUnfenced   Bug = "generation not fenced"     // any generation of a link is read
	BugFreedEarly Bug = "record freed when written" // a sender keeps a record only until it is written
	BugNoMarks    Bug = "a sink without marks"      // a sink forgets nothing
	BugNoVoid     Bug = "no void"                   // a role that gives nothing does not say so to the merge ahead
	BugNoShape    Bug = "versions mixed"            // the copies of a record do not say which branches there were
	BugOrphans    Bug = "orphans kept"              // a sender keeps the records that wait for those of a dead tap
	BugUncounted  Bug = "uncounted drops"           // a lossy edge does not count what it has no room for
)

// Sometimes tells that a rare branch was taken.
func (h *Hooks) Sometimes(branch string) {
	if h != nil {
		h.Reached(branch)
	}
}

// Has reports whether a bug is planted.
func (h *Hooks) Has(b Bug) bool { return h != nil && h.Bug == b }

// Divert lets the simulator see what a handler makes of a batch. While handle runs, To returns the given emitters, one for each
// record. Divert returns which records are nacked then.
func (b *Batch) Divert(to []Emitter, handle func()) (nacked []bool) {
	b.diverted = to
	defer func() { b.diverted = nil }()
	handle()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.emitters[:b.Len()] {
		nacked = append(nacked, e.nack != nil)
	}
	return nacked
}

// watch tells the hooks of a link that starts here; the caller has the outlet's mu.
func (s *Sender) watch(kind EventKind, lo, hi uint64) {
	if h := s.o.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: kind, Hello: s.self, Lo: lo, Hi: hi})
	}
}

// watchSent tells the hooks of a chunk that is about to be written; the caller has the outlet's mu.
func (s *Sender) watchSent(c *chunk) {
	h := s.o.cfg.Hooks
	if h == nil {
		return
	}
	e := Event{Kind: EventSent, Hello: s.self, Lo: c.seqs[0], Hi: c.seqs[0] + uint64(len(c.seqs)), Held: s.o.cfg.Budget.Held()}
	for _, seq := range c.seqs {
		if s.win.at(seq).again {
			e.Again++
		}
	}
	h.Watch(e)
}

// watchHeld tells the hooks how much the node holds. h may be nil.
func (h *Hooks) watchHeld(b *Budget) {
	if h != nil && h.Watch != nil {
		h.Watch(Event{Kind: EventHeld, Held: b.Held()})
	}
}

// watchDropped tells the hooks of records that a lossy edge has dropped; the caller has mu.
func (l *lossyEdge) watchDropped(n int) {
	if h := l.e.o.cfg.Hooks; !h.Has(BugUncounted) || !l.full {
		h.Watch(Event{Kind: EventDropped, Hello: Hello{Link: topology.Link{Edge: l.e.edge}}, Hi: uint64(n)})
	}
}

// watch tells the hooks of the source and its low-water mark.
func (s *Source) watch(kind EventKind, low uint64) {
	if h := s.cfg.Outlet.cfg.Hooks; h != nil {
		h.Watch(Event{Kind: kind, Hello: Hello{Generation: s.cfg.Gen}, Lo: s.cfg.ID, Hi: low, Text: s.cfg.Partition})
	}
}
