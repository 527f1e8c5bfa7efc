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

// kindNames gives the value of Entry.Kind for each kind of event. The less obvious kinds are:
//
//   - Records: late is a canceled handler, sunk a write by a sink, letter a dead letter, and broken a corrupt body. parts
//     means that a merge received the wrong parts, and given_up that a record starts its last attempt. A record is stored
//     or salvaged if it is found in a sink's file, at the end of the run or at a restart, and kept if it is found in a
//     dead-letter store.
//   - Links: granted and taken report new credit, at the sender and at the receiver. freed and done report acks at the
//     same two ends. withdrawn means that the sender removed records from the link without an ack.
//   - Nodes: seen gives the size of a dedup set, held a new peak of memory use, and left the memory still in use at the
//     end. frozen and thawed are like SIGSTOP and SIGCONT.
//   - over is the end of the run.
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
	EventWithdrawn: "withdrawn", EventFailed: "failed", EventSalvaged: "salvaged", EventGivenUp: "given_up",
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
	// A record is read, acked, handled, canceled (Late), written (Sunk) or dead-lettered (Letter), crashes its node, is
	// found in a sink's file (Stored, Salvaged) or a dead-letter store (Kept), is merged wrongly (Parts), is replayed,
	// fails on a broken node, or starts its last attempt (GivenUp).
	case EventRead, EventAcked, EventHandled, EventLate, EventCrashed, EventSunk, EventLetter, EventStored, EventParts,
		EventReplayed, EventKept, EventFailed, EventSalvaged, EventGivenUp:
		return true
	}
	return false
}

// Entry returns the violation as an entry of a saved history.
func (v *Violation) Entry() Entry {
	entry := Entry{Seconds: toSeconds(v.At), Kind: "violation", Text: v.Rule + ": " + v.Text} // Rule is the code of the violated property
	if v.filter.record != nil {                                                               // the violation is about one record
		entry.Record = recordName(*v.filter.record)
	}
	return entry
}

// Path traces the record that a violation is about. It returns all events of the record, including those after the
// violation, and the faults that hit a node between its first event for the record and the violation. If the
// violation is not about a record, Path returns v.Part, the part of the history that shows the violation.
func (h *History) Path(v *Violation) (path []Entry) {
	if v.filter.record == nil {
		for i := range v.Part {
			path = append(path, h.toEntry(&v.Part[i]))
		}
		return path
	}
	faultKinds := []EventKind{EventKilled, EventStopped, EventFrozen, EventFaultBegin}
	visited := make(map[topology.NodeID]bool)
	for e := range h.runEvents {
		switch {
		case len(path) == maxPathEntries:
			return path
		case e.hasRecord() && e.Record == *v.filter.record:
			visited[e.Node] = true
			path = append(path, h.toEntry(e))
		case e.At <= v.At && slices.Contains(faultKinds, e.Kind) && visited[e.Node]:
			path = append(path, h.toEntry(e))
		}
	}
	return path
}
