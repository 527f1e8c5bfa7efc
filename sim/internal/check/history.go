package check

import (
	"hash/maphash"
	"sync"
	"time"

	"weir/topology"
)

// EventKind says what happened in an Event, and determines what the event's other fields mean.
type EventKind uint8

// The kinds of events. The capitalized words in their comments are fields of Event. A field is zero unless the comment on
// the kind, or on its group, gives it a meaning.
const (
	_ EventKind = iota

	// Events about records, reported by the workload, which is the simulated taps, handlers and sinks. Record is the number
	// of the source record. Copies of one source record may take several paths through the graph, and Leaf is a hash of the
	// path of this copy.
	EventOpened  // a tap opened partition Text for the Nth time, starting at Record
	EventRead    // a tap read Record, in its Nth opening of partition Text
	EventAcked   // the tap received the ack of Record, in its Nth opening of partition Text
	EventHandled // a handler of role Text received Record; N = attempt, M = source generation
	EventLate    // a handler of role Text was too late with Record: it was canceled before it had finished
	EventCrashed // Record crashed the node
	EventSunk    // the sink of role Text wrote Record durably; N = attempt, M = source generation
	EventLetter  // role Text dead-lettered Record durably; N = attempt, M = hash of the record ID
	EventStored  // at the end of the run, Record is in the output file that role Text has written
	EventReadAll // a tap reached the end of its input, in its Nth opening; Record is one past the last record
	EventBroken  // a record's body was corrupt, or stored dead letters were unreadable; Text describes the problem
	EventParts   // a merge received the wrong parts for Record; Text describes them

	// Events about links, reported by the sender. Life identifies the link incarnation. Each incarnation numbers its
	// records in sequence. The credit limit is the first sequence number that may not be sent yet.
	EventLinkOpen  // the receiver accepted the link; M = credit limit
	EventLinkClose // the link closed, and its unacked records go to other links; N is 1 if the receiver was ejected
	EventSent      // sequence numbers [N, M) were sent; Again = how many of these are resends
	EventGranted   // the receiver has dequeued the records below N; M = new credit limit
	EventDropped   // the lossy edge Text dropped N records
	EventFreed     // sequence numbers [N, M) are acked, and the sender has released them

	// Events about links, reported by the receiver.
	EventLinkAccept // the receiver starts to read this incarnation; M = credit limit
	EventLinkEnd    // the receiver no longer reads this incarnation
	EventTaken      // handlers have dequeued the records below N; M = credit limit
	EventDone       // the receiver acked sequence numbers [N, M)

	// Events about sources and memory use, reported by the nodes. Where one names a source, Record is the source's ID.
	EventSource   // source Record starts generation N of partition Text; M = its next sequence number
	EventClaimed  // the node accepts records of source Record under claim N
	EventLowWater // source Record of partition Text has the low-water mark M in generation N
	EventSeen     // in generation N of source Record, a sink's dedup set has Roots entries, with sequence numbers below M
	EventHeld     // the node holds N bytes of records, which is a new peak
	EventLeft     // memory left over: at the end of the run, the node still holds N bytes of records

	// Events of the control plane, reported by the nodes.
	EventElected // the node is the leader in term N
	EventState   // the node has applied the state at log index N
	EventLayout  // the node has switched to the layout of epoch N, whose links are in State.Layout

	// Faults, reported by the scenario that injects them.
	EventStarted    // the node started for the Nth time
	EventKilled     // the node was killed
	EventStopped    // the node shut down gracefully
	EventFrozen     // the node was suspended, as if by SIGSTOP
	EventThawed     // the frozen node was resumed
	EventPauseAsked // the cluster was asked to pause role Text; "" = the entire pipeline
	EventPaused     // the cluster has paused role Text
	EventResumed    // the cluster was asked to resume role Text
	EventFaultBegin // fault Text, a line of the scenario, starts; Node is empty if it hits no single node
	EventFaultEnd   // the fault Text ends
	EventOver       // the run has ended; if N is 1, the dead letters that are still stored follow, as one EventKept each

	// Operator actions and their results.
	EventAppended    // input was appended to partition Text, starting at Record, for a second run to read
	EventRecovered   // the node has started a new log, in a recovery from the loss of the quorum
	EventReplayAsked // the node was asked to replay all dead letters; N = number of the call
	EventReplayEnded // replay call N has ended; Text = why it is incomplete, or ""
	// EventReplayed says that a replay delivered Record to role Text. N identifies the dead letter and Leaf its path, as
	// in EventKept. M is a hash of the record's new ID.
	EventReplayed
	// EventKept says that dead letter N of role Text, which holds Record, was found when the node's dead letters were listed.
	// If this dead letter comes from a replay that failed again, M identifies the dead letter that was replayed.
	EventKept

	EventWithdrawn // the sender took sequence numbers [N, M) back from the link unacked, as after a nack or a recall
	EventFailed    // a broken node failed Record in role Text; N = attempt, M = records that the handler has completed
	EventSalvaged  // on startup, role Text found Record from an interrupted write in its file, and synced it

	// EventFreeProcs says that N processes of role Text have no call. Only a role that gets each record of the taps reports it.
	EventFreeProcs
)

// Event is one thing that happened in a simulated run, usually on one node. The meaning of the fields after Kind
// depends on the kind; see the EventKind constants.
type Event struct {
	At     time.Duration // virtual time since the start of the run
	Node   topology.NodeID
	Kind   EventKind
	Again  uint32     // resend count: how many of the records in an EventSent were sent before
	Life   LifeID     // the link incarnation, in an event about a link
	Roots  uint32     // dedup set size, in source records, in an EventSeen
	Record uint64     // a record's number (see RecordBits), or a source's ID
	Leaf   uint64     // the ID of the record's path through the graph
	N, M   uint64     // numeric arguments, such as an attempt or a range
	Text   string     // usually the name of a role or a partition
	State  *StateSeen // set in EventState and EventLayout

	// Conditions is set in an EventFaultBegin or EventFaultEnd whose step is no fault, but only changes the conditions
	// under which weir must keep working. It holds the conditions from then on.
	Conditions *Conditions
}

// LifeID identifies a link incarnation (a Life) within a History. IDs start at 1, and 0 means none.
type LifeID uint32

// Life is one incarnation of a link, from the handshake that opens it until it closes.
type Life struct {
	Link             topology.Link
	Boot, Generation uint64 // the boot number of the sending node, and which of its openings of the link this is
}

// StateSeen is a summary of the replicated state that a node has applied. In this name and in LinkSeen, "seen" means as
// one node sees it, and has nothing to do with dedup sets.
type StateSeen struct {
	Index, Epoch, LogID, Term uint64     // the log index, the layout epoch, the ID of the log and the Raft term
	Hash                      uint64     // hash of the entire state
	Layout                    []LinkSeen // for EventLayout: the links that the node follows

	Voters []topology.NodeID
}

// LinkSeen is a summary of one link in a node's layout. Within one history, equal links have equal hashes.
type LinkSeen struct {
	Hash     uint64
	From, To topology.NodeID
}

// RecordBits is the number of low bits of a record number that hold the offset within the partition. The high bits
// hold the index of the partition. 2^40 records are two weeks at a million records a second.
const RecordBits = 40

// eventsPerChunk is the number of events that a History allocates together: about 10 ms of a busy run.
const eventsPerChunk = 4096

// History is the append-only event log of one simulated run. The nodes, the workload and the scenario add events during
// the run, and Verify checks them afterwards.
//
// A cause always precedes its effect in the log, because an event is added before anything else can learn of it.
// A History is safe for concurrent use, and the nodes may add events while they hold their own locks.
type History struct {
	now      func() time.Duration // the clock; if nil, Add keeps the time that an event already has
	hashSeed maphash.Seed         // for LinkHash

	// mu protects the fields below. Events never move or change once they are added, so All reads them without mu.
	mu             sync.Mutex
	chunks         []*[eventsPerChunk]Event
	count          int    // number of events in chunks
	incarnations   []Life // indexed by LifeID-1
	incarnationIDs map[Life]LifeID
	rarePathCounts map[string]uint64 // how many times each rare code path of weir was taken, by its name
}

// NewHistory returns a history that starts now and timestamps the events that are added to it.
func NewHistory() *History {
	start := time.Now()
	return &History{now: func() time.Duration { return time.Since(start) }, hashSeed: maphash.MakeSeed()}
}

// Add appends an event.
func (h *History) Add(e Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.now != nil {
		e.At = h.now()
	}
	if h.count == len(h.chunks)*eventsPerChunk {
		h.chunks = append(h.chunks, new([eventsPerChunk]Event))
	}
	h.chunks[h.count/eventsPerChunk][h.count%eventsPerChunk] = e
	h.count++
}

// LifeID returns the ID of a link incarnation, and assigns one on first use. Both ends of the link get the same ID.
func (h *History) LifeID(l Life) LifeID {
	h.mu.Lock()
	defer h.mu.Unlock()
	if id := h.incarnationIDs[l]; id != 0 {
		return id
	}
	if h.incarnationIDs == nil {
		h.incarnationIDs = make(map[Life]LifeID)
	}
	h.incarnations = append(h.incarnations, l)
	h.incarnationIDs[l] = LifeID(len(h.incarnations))
	return h.incarnationIDs[l]
}

// Life returns the link incarnation with the given ID.
func (h *History) Life(id LifeID) Life {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.incarnations[id-1]
}

// All iterates in order over the events that were added before the call.
func (h *History) All(yield func(int, *Event) bool) {
	h.mu.Lock()
	count, chunks := h.count, h.chunks
	h.mu.Unlock()
	for i := range count {
		if !yield(i, &chunks[i/eventsPerChunk][i%eventsPerChunk]) {
			return
		}
	}
}

// runEvents iterates over the events up to EventOver. Of the later events, it yields only those of kind EventKept, which
// list the dead letters that are still stored.
func (h *History) runEvents(yield func(*Event) bool) {
	ended := false
	for _, e := range h.All {
		if (!ended || e.Kind == EventKept) && !yield(e) {
			return
		}
		ended = ended || e.Kind == EventOver
	}
}

// LinkHash returns a hash of l that is stable within this history.
func (h *History) LinkHash(l topology.Link) uint64 { return maphash.Comparable(h.hashSeed, l) }
