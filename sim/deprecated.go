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
	EventAcked      = check.EventAcked
	EventBroken     = check.EventBroken
	EventClaimed    = check.EventClaimed
	EventDone       = check.EventDone
	EventElected    = check.EventElected
	EventFaultBegin = check.EventFaultBegin
	EventFaultEnd   = check.EventFaultEnd
	EventFreed      = check.EventFreed
	EventFrozen     = check.EventFrozen
	EventGranted    = check.EventGranted
	EventHandled    = check.EventHandled
	EventHeld       = check.EventHeld
	EventKilled     = check.EventKilled
	EventLate       = check.EventLate
	EventLayout     = check.EventLayout
	EventLetter     = check.EventLetter
	EventLinkAccept = check.EventLinkAccept
	EventLinkClose  = check.EventLinkClose
	EventLinkEnd    = check.EventLinkEnd
	EventLinkOpen   = check.EventLinkOpen
	EventMark       = check.EventLowWater
	EventOpened     = check.EventOpened
	EventOver       = check.EventOver
	EventPauseAsked = check.EventPauseAsked
	EventPaused     = check.EventPaused
	EventRead       = check.EventRead
	EventReadAll    = check.EventReadAll
	EventResumed    = check.EventResumed
	EventSeen       = check.EventSeen
	EventSent       = check.EventSent
	EventSource     = check.EventSource
	EventStarted    = check.EventStarted
	EventState      = check.EventState
	EventStopped    = check.EventStopped
	EventStored     = check.EventStored
	EventStruck     = check.EventCrashed
	EventSunk       = check.EventSunk
	EventTaken      = check.EventTaken
	EventThawed     = check.EventThawed
)

// NewHistory returns an empty history.
//
// Deprecated: Use [check.NewHistory].
func NewHistory() *History { return check.NewHistory() }

// Check returns the violations of weir's guarantees in a history.
//
// Deprecated: Use [check.Check].
func Check(h *History, x Expect) []Violation { return check.Check(h, x) }

// Unreached lists the rarely taken code branches that none of the runs has reached.
//
// Deprecated: Use [check.Unreached].
func Unreached(runs ...map[string]uint64) (never []string) { return check.Unreached(runs...) }
