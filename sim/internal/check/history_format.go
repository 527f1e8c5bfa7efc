package check

import (
	"fmt"
	"strings"
)

// Story formats a violation as a report for a person to read. After a headline, it has one line for each event that is
// evidence for the violation. v.Part holds that part of the history.
func (h *History) Story(v *Violation) string {
	b := new(strings.Builder)
	fmt.Fprintln(b, v)
	for i := range v.Part {
		fmt.Fprintln(b, "  "+h.formatEvent(&v.Part[i]))
	}
	return b.String()
}

// formatEvent describes an event in one line, with its time and its node.
func (h *History) formatEvent(e *Event) string {
	text := fmt.Sprintf(eventFormats[e.Kind], h.formatArgs(e)...)
	if e.Node == "" {
		return fmt.Sprintf("%10.4fs  %s", e.At.Seconds(), text)
	}
	return fmt.Sprintf("%10.4fs  %s %s", e.At.Seconds(), e.Node, text)
}

// eventFormats holds the printf format for each kind of event. formatArgs returns the matching arguments.
//
// The subject of most formats is the event's node, and "(%s)" is the role on that node. "link seqs" are the sequence
// numbers of records on a link, "taken" means dequeued by the receiver, and "limit" is the credit limit. "roots" are the
// source records in a sink's dedup set. Most formats explain their kind of event. The less obvious kinds are:
//
//   - EventLate: a handler was canceled while it processed a record.
//   - EventSunk: a sink wrote a record durably.
//   - EventBroken: a record arrived with a corrupt body, or the simulator could not read back what was stored.
//   - EventParts: a merge received the wrong parts.
//   - EventDone: the receiver of a link acked records.
//   - EventFreed: the sender of a link got those acks, and released the records.
//   - EventHeld: the bytes of records in a node's memory reached a new peak.
//   - EventLeft: a node still has this many bytes of records in memory at the end of the run.
//   - EventSalvaged: a restarted sink found a record from an interrupted write in its file.
//   - EventKept: a dead letter is still stored at the end of the run.
var eventFormats = map[EventKind]string{
	EventOpened: "opens %s (opening %d)", EventRead: "reads record %s", EventReadAll: "has read all before record %s",
	EventAcked: "gets the ack of record %s", EventHandled: "(%s) gets record %s, attempt %d",
	EventLate: "(%s) is stopped while it handles record %s", EventCrashed: "is ended by record %s",
	EventSunk: "(%s) writes record %s, attempt %d", EventStored: "(%s) has record %s in its file",
	EventLetter: "(%s) makes record %s a dead letter, attempt %d", EventBroken: "finds: %s",
	EventFailed:    "(%s) is broken, and fails record %s",
	EventSalvaged:  "(%s) keeps record %s of an interrupted write",
	EventFreeProcs: "(%s) has %d free processes",
	EventParts:     "was given %s",
	EventLinkOpen:  "opens %s, limit %d", EventLinkClose: "ends %s: its un-acked records go to other links",
	EventSent: "sends on %s link seqs %d to %d, %d of them again", EventGranted: "learns on %s: taken %d, limit %d",
	EventFreed:      "has acks on %s for link seqs %d to %d",
	EventWithdrawn:  "withdraws from %s link seqs %d to %d",
	EventLinkAccept: "accepts %s, limit %d", EventLinkEnd: "ends %s", EventTaken: "takes on %s all below %d, limit %d",
	EventDropped: "drops %d records of the lossy edge %s",
	EventDone:    "acks on %s link seqs %d to %d",
	EventSource:  "starts generation %x of %s", EventLowWater: "marks %s below %d", EventClaimed: "takes records of source %x with claim %d",
	EventSeen: "remembers %d roots of source %x below %d", EventHeld: "buffers %d bytes", EventLeft: "still buffers %d bytes",
	EventElected: "leads in term %d", EventState: "has applied index %d, epoch %d, hash %x", EventLayout: "follows %d links of epoch %d",
	EventStarted: "starts", EventKilled: "is killed", EventStopped: "has left", EventFrozen: "is frozen", EventThawed: "resumes",
	EventPauseAsked: "the cluster is asked to pause %q", EventPaused: "the cluster has paused %q",
	EventResumed: "the cluster is asked to resume %q", EventFaultBegin: "fault starts: %s", EventFaultEnd: "fault ends: %s",
	EventOver: "the run is over", EventAppended: "the input %s grows for the next run",
	EventRecovered: "begins a new log", EventReplayAsked: "is asked to replay the dead letters",
	EventReplayEnded: "ends the replay %s", EventReplayed: "(%s) gets record %s by a replay", EventKept: "(%s) keeps record %s as a dead letter",
}

// formatArgs returns the arguments for the format of e in eventFormats. The fields N, M and Text mean something else
// for each kind of event, as the formats show. e.Life identifies one incarnation of a link, from its opening to its end.
func (h *History) formatArgs(e *Event) []any {
	switch e.Kind {
	case EventOpened, EventFreeProcs:
		return []any{e.Text, e.N}
	case EventRead, EventAcked, EventReadAll, EventCrashed:
		return []any{recordName(e.Record)}
	case EventStored, EventLate, EventReplayed, EventKept, EventFailed, EventSalvaged:
		return []any{e.Text, recordName(e.Record)}
	case EventHandled, EventSunk, EventLetter:
		return []any{e.Text, recordName(e.Record), e.N}
	case EventLinkOpen, EventLinkAccept:
		return []any{h.linkName(e.Life), e.M}
	case EventLinkClose, EventLinkEnd:
		return []any{h.linkName(e.Life)}
	case EventSent:
		return []any{h.linkName(e.Life), e.N, e.M - 1, e.Again} // The range ends before M. Again is how many of the records were sent again.
	case EventFreed, EventDone, EventWithdrawn:
		return []any{h.linkName(e.Life), e.N, e.M - 1}
	case EventGranted, EventTaken:
		return []any{h.linkName(e.Life), e.N, e.M}
	case EventDropped, EventSource:
		return []any{e.N, e.Text}
	case EventLowWater:
		return []any{e.Text, e.M}
	case EventClaimed:
		return []any{e.Record, e.N}
	case EventSeen:
		return []any{e.Roots, e.Record, e.M} // the number of source records in a dedup set, the source's ID, and the sequence number that they are all below
	case EventHeld, EventLeft, EventElected:
		return []any{e.N}
	case EventState:
		return []any{e.N, e.State.Epoch, e.State.Hash}
	case EventLayout:
		return []any{len(e.State.Layout), e.N}
	case EventBroken, EventParts, EventPauseAsked, EventPaused, EventResumed, EventFaultBegin, EventFaultEnd, EventReplayEnded,
		EventAppended:
		return []any{e.Text}
	}
	return nil
}

// linkName describes a link incarnation, as in "the link work-1 -> sink-2 (generation 1.3)".
func (h *History) linkName(id LifeID) string {
	l := h.Life(id)
	// A link's generation consists of two 32-bit numbers. The low one counts the attempts to open the link.
	const attemptRange = 1 << 32
	return fmt.Sprintf("the link %s -> %s (generation %d.%d)", l.Link.From, l.Link.To, l.Generation/attemptRange, l.Generation%attemptRange)
}

// recordName formats a record number as in 0:17. The high bits of the number are the index of a partition, and the low
// RecordBits bits are the record's index within that partition.
func recordName(n uint64) string { return fmt.Sprintf("%d:%d", n>>RecordBits, n&(1<<RecordBits-1)) }

// TapOf returns the name of the tap that a partition belongs to, which is the part of its name before the first slash.
func TapOf(partition string) string {
	tap, _, _ := strings.Cut(partition, "/")
	return tap
}
