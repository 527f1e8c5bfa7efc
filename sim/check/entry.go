package check

import (
	"fmt"
	"slices"
	"time"

	"weir/topology"
)

// pathMax is how many events a record's path shows. Only a record that is retried without end has more.
const pathMax = 200

// Entry is an event as a saved history has it. The JSON names are stable.
type Entry struct {
	Seconds float64         `json:"seconds"` // since the run began
	Kind    string          `json:"kind"`
	Node    topology.NodeID `json:"node,omitempty"`
	Record  string          `json:"record,omitempty"` // its partition and its number there, as in 0:17
	Text    string          `json:"text"`
}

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

// Entries ranges over the events of the run, in order.
func (h *History) Entries(yield func(Entry) bool) {
	for e := range h.run {
		if !yield(h.entry(e)) {
			return
		}
	}
}

func (h *History) entry(e *Event) Entry {
	entry := Entry{Seconds: seconds(e.At), Kind: kindNames[e.Kind], Node: e.Node, Text: fmt.Sprintf(verbsOf[e.Kind], h.values(e)...)}
	if e.hasRecord() {
		entry.Record = recordName(e.Record)
	}
	return entry
}

// seconds rounds only once. Duration.Seconds would turn 1.39125 s into 1.3912499999999999.
func seconds(d time.Duration) float64 { return float64(d) / float64(time.Second) }

// hasRecord reports whether the event happened to the record that its field Record names.
func (e *Event) hasRecord() bool {
	switch e.Kind {
	case EventRead, EventAcked, EventHandled, EventLate, EventCrashed, EventSunk, EventLetter, EventStored, EventParts,
		EventReplayed, EventKept, EventFailed, EventSalvaged, EventGivenUp:
		return true
	}
	return false
}

// Entry returns the violation as a line of a saved history.
func (v *Violation) Entry() Entry {
	entry := Entry{Seconds: seconds(v.At), Kind: "violation", Text: v.Rule + ": " + v.Text}
	if v.subject.record != nil {
		entry.Record = recordName(*v.subject.record)
	}
	return entry
}

// Path returns all that happened to the record of a violation, also after it, and the faults of the nodes that had the record
// before it. If the violation is about no record, Path returns its Part.
func (h *History) Path(v *Violation) (path []Entry) {
	if v.subject.record == nil {
		for i := range v.Part {
			path = append(path, h.entry(&v.Part[i]))
		}
		return path
	}
	faults := []EventKind{EventKilled, EventStopped, EventFrozen, EventFaultBegin}
	visited := make(map[topology.NodeID]bool)
	for e := range h.run {
		switch {
		case len(path) == pathMax:
			return path
		case e.hasRecord() && e.Record == *v.subject.record:
			visited[e.Node] = true
			path = append(path, h.entry(e))
		case e.At <= v.At && slices.Contains(faults, e.Kind) && visited[e.Node]:
			path = append(path, h.entry(e))
		}
	}
	return path
}
