package check

import (
	"hash/maphash"
	"sync"
	"time"

	"weir/topology"
)

// EventKind says what happened, and what the other fields of an Event mean.
type EventKind uint8

// The kinds of events. Fields that a kind does not mention are zero.
const (
	_ EventKind = iota

	// Records, from the workload. Record is the number of the root. Leaf is the number of the path that it came
	// by, as Outcome.Leaf and Outcome.Letter have it.
	EventOpened  // a tap opened partition Text for the Nth time, to read from Record on
	EventRead    // a tap read Record; N = which opening of partition Text
	EventAcked   // the tap got the ack of Record
	EventHandled // a handler of role Text got Record; N = attempt, M = generation of its source
	EventLate    // a handler of role Text was stopped while it had Record
	EventCrashed // Record ended the node
	EventSunk    // role Text wrote Record durably; M = generation of its source
	EventLetter  // Record is a durable dead letter of role Text; N = attempt, M = a hash of its ID
	EventStored  // at the end of the run Record is in the file of role Text
	EventReadAll // a tap has read all records before Record, and there will be no more; N = which opening
	EventBroken  // a record had a body that nobody sent: Text
	EventParts   // a merge was given other parts than those of Record: Text

	// Links, seen by the sender. Life says which life of which link.
	EventLinkOpen  // the receiver accepted the link; M = limit
	EventLinkClose // the link ended; its records that are not acked go to other links
	EventSent      // link seqs [N, M) were sent; Again = how many of them were sent before
	EventGranted   // the receiver has taken the records below N, and M is the new limit
	EventDropped   // the lossy edge Text dropped N records
	EventFreed     // link seqs [N, M) are acked

	// Links, seen by the receiver.
	EventLinkAccept // it reads this life from now on; M = limit
	EventLinkEnd    // it does not read this life any more
	EventTaken      // handlers have taken the records below N; M = limit
	EventDone       // link seqs [N, M) are acked to the sender

	EventSource   // source Record reads partition Text in generation N; M = number of its next record
	EventClaimed  // the node takes records of source Record under claim N
	EventLowWater // source Record is acked below M in generation N
	EventSeen     // the node's sink remembers Roots roots of source Record in generation N, all below M
	EventHeld     // the node holds N bytes of records, more than ever before
	EventLeft     // at the end of the run they still hold N bytes

	// Control, from the nodes.
	EventElected // the node leads in term N
	EventState   // the node has applied the state of index N
	EventLayout  // the node follows the links of State.Layout, of epoch N

	// Faults, from the scenario.
	EventStarted    // the node started for the Nth time
	EventKilled     // the node was killed
	EventStopped    // the node has left in good order
	EventFrozen     // the node stands still
	EventThawed     // the node goes on
	EventPauseAsked // the cluster is asked to pause role Text; "" = the whole pipeline
	EventPaused     // the cluster has paused role Text
	EventResumed    // the cluster is asked to resume role Text
	EventFaultBegin // a fault starts; Text = its line in the scenario; without Node it is one of the network
	EventFaultEnd   // the fault Text ends
	EventOver       // the run is over; N = 1: an EventKept follows for each dead letter that is left

	// What an operator does, and what comes of it.
	EventAppended    // the next run finds more in partition Text, from Record on
	EventRecovered   // the node has begun a new log
	EventReplayAsked // the node is asked to replay all dead letters; N = which call
	EventReplayEnded // call N has ended; Text = why it is not complete
	EventReplayed    // role Text got Record by a replay; Leaf and N are those of its EventKept, M = a hash of its new ID
	EventKept        // a scan finds Record as dead letter N of role Text on the node; M = the dead letter whose replay made it, if any

	EventWithdrawn // the sender takes link seqs [N, M) from the link without an ack
	EventFailed    // a handler of role Text failed Record because its node is broken; N = attempt
	EventSalvaged  // at its start, role Text found Record of an interrupted write in its file, and synced it

	// EventGivenUp says that role Text begins the last attempt of a hopeless Record.
	//
	// Deprecated: No run adds it, and no check reads it. [EventKept] shows which dead letters are stored.
	EventGivenUp
)

// Event is one thing that happened at one place.
type Event struct {
	At     time.Duration // since the run began, in virtual time
	Node   topology.NodeID
	Kind   EventKind
	Again  uint32
	Life   LifeID
	Roots  uint32
	Record uint64
	Leaf   uint64
	N, M   uint64
	Text   string
	State  *StateSeen
}

// LifeID numbers the lives of links in a History, from 1; 0 is none.
type LifeID uint32

// Life is one life of a link, from a HELLO to its end.
type Life struct {
	Link             topology.Link
	Boot, Generation uint64 // of the sender
}

// StateSeen describes the state that a node has applied.
type StateSeen struct {
	Index, Epoch, LogID, Term uint64
	Hash                      uint64     // of the whole state
	Layout                    []LinkSeen // EventLayout: what the node follows

	Voters []topology.NodeID
}

// LinkSeen describes a link. Equal links of one history have equal hashes.
type LinkSeen struct {
	Hash     uint64
	From, To topology.NodeID
}

// RecordBits is how many bits of a record's number count within its partition; the bits above number the
// partition. 2^40 records are two weeks of a million records a second.
const RecordBits = 40

// eventsChunk is how many events of a history are allocated together: 10 ms of a busy run.
const eventsChunk = 4096

// History is what happened in one run. A cause always comes before its effect, because an event is added before
// others can learn of it. It is safe for concurrent use. Hooks may call it under locks.
type History struct {
	now    func() time.Duration // nil = events have their times already
	hashes maphash.Seed         // of links

	mu      sync.Mutex
	chunks  []*[eventsChunk]Event
	count   int
	lives   []Life
	lifeOf  map[Life]LifeID
	reached map[string]uint64 // by rare branch of the product: how often
}

// NewHistory makes a history that starts now and sets the times of its events.
func NewHistory() *History {
	start := time.Now()
	return &History{now: func() time.Duration { return time.Since(start) }, hashes: maphash.MakeSeed()}
}

// Add appends an event.
func (h *History) Add(e Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.now != nil {
		e.At = h.now()
	}
	if h.count == len(h.chunks)*eventsChunk {
		h.chunks = append(h.chunks, new([eventsChunk]Event))
	}
	h.chunks[h.count/eventsChunk][h.count%eventsChunk] = e
	h.count++
}

// LifeID returns the number of a link's life. Both ends of the link get the same one.
func (h *History) LifeID(l Life) LifeID {
	h.mu.Lock()
	defer h.mu.Unlock()
	if id := h.lifeOf[l]; id != 0 {
		return id
	}
	if h.lifeOf == nil {
		h.lifeOf = make(map[Life]LifeID)
	}
	h.lives = append(h.lives, l)
	h.lifeOf[l] = LifeID(len(h.lives))
	return h.lifeOf[l]
}

// Life returns the life of a number.
func (h *History) Life(id LifeID) Life {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lives[id-1]
}

// All ranges over the present events, in order.
func (h *History) All(yield func(int, *Event) bool) {
	h.mu.Lock()
	count, chunks := h.count, h.chunks
	h.mu.Unlock()
	for i := range count {
		if !yield(i, &chunks[i/eventsChunk][i%eventsChunk]) {
			return
		}
	}
}

// run ranges over the events up to the end of the run, and over the dead letters that were found after it.
func (h *History) run(yield func(*Event) bool) {
	over := false
	for _, e := range h.All {
		if (!over || e.Kind == EventKept) && !yield(e) {
			return
		}
		over = over || e.Kind == EventOver
	}
}

// LinkHash returns the number of a link, which is the same within one history.
func (h *History) LinkHash(l topology.Link) uint64 { return maphash.Comparable(h.hashes, l) }
