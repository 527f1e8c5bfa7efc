package sim

import (
	"weir/sim/check"
	"weir/sim/load"
)

// The types that describe the history of a run and its checks.
//
// Deprecated: Use the types of the same names in package [check].
type (
	Event     = check.Event
	EventKind = check.EventKind
	Expect    = check.Expect // the expectations against which a run is checked
	History   = check.History
	Life      = check.Life      // one lifetime of a link, from its opening to its close
	LifeID    = check.LifeID    // identifies such a lifetime
	LinkSeen  = check.LinkSeen  // a summary of one link in a node's layout
	StateSeen = check.StateSeen // a summary of the replicated state that a node has applied
	Violation = check.Violation
)

// The types that describe a synthetic workload.
//
// Deprecated: Use the types of the same names in package [load].
type (
	Role     = load.Role
	Workload = load.Workload
)

// The kinds of events.
//
// Deprecated: Use the constants of package [check].
const (
	EventAcked      = check.EventAcked   // a tap received the ack of a record
	EventBroken     = check.EventBroken  // a record arrived with a corrupt body, or a scan failed
	EventClaimed    = check.EventClaimed // a node accepts a source's records under a claim
	EventDone       = check.EventDone    // a receiver acked records
	EventElected    = check.EventElected // a node became the leader
	EventFaultBegin = check.EventFaultBegin
	EventFaultEnd   = check.EventFaultEnd
	EventFreed      = check.EventFreed   // a sender released acked records
	EventFrozen     = check.EventFrozen  // a node was suspended, as if by SIGSTOP
	EventGranted    = check.EventGranted // a receiver granted credit
	EventHandled    = check.EventHandled // a handler received a record
	EventHeld       = check.EventHeld    // the bytes of records in a node's memory reached a new peak
	EventKilled     = check.EventKilled
	EventLate       = check.EventLate       // a handler was canceled before it had finished a record
	EventLayout     = check.EventLayout     // a node set up the links of a new layout
	EventLetter     = check.EventLetter     // a record became a dead letter
	EventLinkAccept = check.EventLinkAccept // a receiver started to read a link
	EventLinkClose  = check.EventLinkClose  // a sender saw a link close
	EventLinkEnd    = check.EventLinkEnd    // a receiver stopped reading a link
	EventLinkOpen   = check.EventLinkOpen   // a sender saw a link open
	EventMark       = check.EventLowWater   // reports a source's low-water mark
	EventOpened     = check.EventOpened     // a tap opened a partition
	EventOver       = check.EventOver       // the simulated run has ended
	EventPauseAsked = check.EventPauseAsked // a pause was requested
	EventPaused     = check.EventPaused
	EventRead       = check.EventRead
	EventReadAll    = check.EventReadAll // a tap reached the end of its input
	EventResumed    = check.EventResumed
	EventSeen       = check.EventSeen // reports the size of a sink's dedup set
	EventSent       = check.EventSent
	EventSource     = check.EventSource  // a source started a generation
	EventStarted    = check.EventStarted // a node started
	EventState      = check.EventState   // a node applied the state at a log index
	EventStopped    = check.EventStopped // a node shut down gracefully
	EventStored     = check.EventStored  // a record is in a sink's file at the end of the run
	EventStruck     = check.EventCrashed // a record crashed a node
	EventSunk       = check.EventSunk    // a sink wrote a record durably
	EventTaken      = check.EventTaken   // a receiver's handlers dequeued records
	EventThawed     = check.EventThawed  // a suspended node was resumed
)

// NewHistory returns an empty history.
//
// Deprecated: Use [check.NewHistory].
func NewHistory() *History { return check.NewHistory() }

// Check returns the violations of weir's guarantees in a history.
//
// Deprecated: Use [check.Check].
func Check(h *History, x Expect) []Violation { return check.Check(h, x) }

// Unreached lists the rarely taken code branches that no simulated run has reached. Each argument counts how often one
// run took each branch.
//
// Deprecated: Use [check.Unreached].
func Unreached(branchCounts ...map[string]uint64) (unreached []string) {
	return check.Unreached(branchCounts...)
}
