package check

import (
	"fmt"
	"slices"
	"time"

	"weir/topology"
)

// maxPathEntries limits the result of History.Path. Only a record that is retried endlessly has more events.
const maxPathEntries = 200

// Entry is the exported form of an event, as it appears in the saved history of a simulated run. The JSON names are
// stable.
type Entry struct {
	Seconds float64         `json:"seconds"` // since the start of the run
	Kind    string          `json:"kind"`
	Node    topology.NodeID `json:"node,omitempty"`
	Record  string          `json:"record,omitempty"` // partition index and offset, as in 0:17
	Text    string          `json:"text"`
}

// kindNames gives the value of Entry.Kind for each kind of event. Saved histories contain these names, so they cannot
// change. Many need an explanation.
//
// Events about a record:
//
//	late       its handler was canceled before it had finished
//	sunk       a sink wrote it durably
//	letter     it became a dead letter
//	broken     it arrived with a corrupt body
//	crashed    it crashed the node
//	failed     a handler failed on it because the node is faulty
//	parts      a merge received the wrong parts for it
//	given_up   its last attempt started; no run records this any more
//	salvaged   a restarted sink found it in its file, from an interrupted write
//	stored     it was in a sink's file at the end of the run
//	kept       it was found in a dead-letter store
//
// Events about a link:
//
//	taken      the receiver's handlers dequeued records, which frees credit
//	granted    the sender learned of that credit
//	done       the receiver acked records
//	freed      the sender got those acks, and released the records
//	withdrawn  the sender removed records from the link without an ack
//
// Events about a node or the run:
//
//	seen       the size of a sink's dedup set
//	held       a new peak of the node's memory use
//	left       the memory that was still in use at the end
//	free_procs the number of a role's processes that have no call
//	frozen     the node was suspended, as by SIGSTOP
//	thawed     the node continued, as after SIGCONT
//	over       the run ended
var kindNames = map[EventKind]string{
	EventOpened: "opened", EventRead: "read", EventAcked: "acked", EventHandled: "handled",
	EventLate: "late", EventCrashed: "crashed", EventSunk: "sunk", EventLetter: "letter",
	EventStored: "stored", EventReadAll: "read_all", EventBroken: "broken", EventParts: "parts",
	EventLinkOpen: "link_open", EventLinkClose: "link_close", EventSent: "sent", EventGranted: "granted",
	EventDropped: "dropped", EventFreed: "freed", EventLinkAccept: "link_accept", EventLinkEnd: "link_end",
	EventTaken: "taken", EventDone: "done", EventSource: "source", EventClaimed: "claimed",
	EventLowWater: "low_water", EventSeen: "seen", EventHeld: "held", EventLeft: "left",
	EventElected: "elected", EventState: "state", EventLayout: "layout", EventStarted: "started",
	EventKilled: "killed", EventStopped: "stopped", EventFrozen: "frozen", EventThawed: "thawed",
	EventPauseAsked: "pause_asked", EventPaused: "paused", EventResumed: "resumed", EventFaultBegin: "fault_begin",
	EventFaultEnd: "fault_end", EventOver: "over", EventAppended: "appended", EventRecovered: "recovered",
	EventReplayAsked: "replay_asked", EventReplayEnded: "replay_ended", EventReplayed: "replayed", EventKept: "kept",
	EventWithdrawn: "withdrawn", EventFailed: "failed", EventSalvaged: "salvaged",
	EventFreeProcs: "free_procs",
}

// Entries iterates over the events of the run in order, in their exported form.
func (h *History) Entries(yield func(Entry) bool) {
	for e := range h.runEvents {
		if !yield(h.toEntry(e)) {
			return
		}
	}
}

func (h *History) toEntry(e *Event) Entry {
	entry := Entry{Seconds: toSeconds(e.At), Kind: kindNames[e.Kind], Node: e.Node, Text: fmt.Sprintf(eventFormats[e.Kind], h.formatArgs(e)...)}
	if e.hasRecord() {
		entry.Record = recordName(e.Record)
	}
	return entry
}

// toSeconds converts d with a single rounding step. Duration.Seconds would turn 1.39125 s into 1.3912499999999999.
func toSeconds(d time.Duration) float64 { return float64(d) / float64(time.Second) }

// hasRecord reports whether the event is about the record in its Record field. Other kinds of events leave the field
// zero, or use it for a source ID or a start offset.
func (e *Event) hasRecord() bool {
	switch e.Kind {
	// kindNames explains these kinds.
	case EventRead, EventAcked, EventHandled, EventLate, EventCrashed, EventSunk, EventLetter, EventStored, EventParts,
		EventReplayed, EventKept, EventFailed, EventSalvaged:
		return true
	}
	return false
}

// Entry returns the violation as an entry of a saved history.
func (v *Violation) Entry() Entry {
	entry := Entry{Seconds: toSeconds(v.At), Kind: "violation", Text: v.Rule + ": " + v.Text} // v.Rule is the code of the violated property.
	if v.filter.record != nil {                                                               // the violation is about one record
		entry.Record = recordName(*v.filter.record)
	}
	return entry
}

// Path returns the path of a record through the cluster, in order to explain a violation that concerns this record. The
// path has all events of the record, even those after the violation. It also has the faults that hit a node after the
// record had reached that node, up to the time of the violation.
//
// If the violation is not about a record, Path returns v.Part, the excerpt of the history that the checker gave as
// evidence.
func (h *History) Path(v *Violation) (path []Entry) {
	if v.filter.record == nil {
		for i := range v.Part {
			path = append(path, h.toEntry(&v.Part[i]))
		}
		return path
	}
	faultKinds := []EventKind{EventKilled, EventStopped, EventFrozen, EventFaultBegin}
	sawRecord := make(map[topology.NodeID]bool)
	for e := range h.runEvents {
		switch {
		case len(path) == maxPathEntries:
			return path
		case e.hasRecord() && e.Record == *v.filter.record:
			sawRecord[e.Node] = true
			path = append(path, h.toEntry(e))
		case e.At <= v.At && slices.Contains(faultKinds, e.Kind) && sawRecord[e.Node]:
			path = append(path, h.toEntry(e))
		}
	}
	return path
}
