// Package retry decides what happens to a record that has failed, and remembers earlier failures.
//
// Decide is pure, and TestDecideNextStep is its specification. receive.Inlet.handleFailedRecord collects the
// facts, and carries out the step.
//
// The handler classifies its error:
//
//   - A plain error uses one of the record's attempts. After the last one, the record becomes a dead letter.
//   - Retry and Defer say that the record is not at fault, so it waits without using an attempt. Only the breaker limits
//     that wait. The two differ only in a sink, where Retry makes all records wait.
//   - Doubt uses attempts like a plain error, but waits instead of using the last one.
//   - Poison says that the record is bad, so it gets no further attempt. If the handler returns it for a batch of
//     several records, nobody knows which one is bad, and each arrives here with a plain error.
//   - A ConfigError says that the role cannot work, so the run stops, unless only this node may be affected.
//
// Three mechanisms add facts:
//
//   - Node health compares this node with its peers. On an ejected node, a failure that may be retried uses no attempt.
//     If the node turns out to be unhealthy just after a last attempt, that attempt's error arrives here wrapped in Retry.
//   - The breaker watches all calls of a program or an endpoint. It holds records during an outage, and stops the run if
//     the outage lasts too long.
//   - The quarantine finds records that crash nodes. Such a record gets no call, and arrives here with a Poison error.
package retry

import (
	"errors"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
	"weir/stream"
	"weir/stream/internal/errclass"
)

// LocalErrorDelay is the delay before a record is retried after a local error.
const LocalErrorDelay = 500 * time.Millisecond

// ErrorClass is how the handler has classified an error, which may be wrapped in several ways.
type ErrorClass struct {
	IsTransient bool // Retry, Defer or Doubt
	IsDoubt     bool
	IsPoison    bool
	IsConfig    bool
	After       time.Duration // the delay that a transient error requests
}

// ClassOf returns the classes in which err is wrapped.
func ClassOf(err error) (c ErrorClass) {
	if e, ok := errors.AsType[*errclass.Transient](err); ok {
		c = ErrorClass{IsTransient: true, IsDoubt: e.UsesAttempt, After: e.After}
	}
	_, c.IsConfig = errors.AsType[*stream.ConfigError](err)
	c.IsPoison = stream.IsPoison(err)
	return c
}

// Facts is everything that decides the next step of a failed record.
type Facts struct {
	Err                  error
	Class                ErrorClass
	Attempt, MaxAttempts int              // attempt is the one that has failed, from 1
	SharedCall           bool             // the call had other records too
	KeepsOrder           bool             // the input is keyed, merged or ordered, so later records must not overtake this one
	HasDeadLetters       bool             // the role has a dead letter store, or an edge at PortDead
	Node                 health.Standing  // the worst that any sender thinks of this node
	Breaker              breaker.Decision // the zero value if the role has no breaker, or that has no opinion
}

// An Action is one of the things that can happen to a failed record.
type Action int

const (
	// ActionRetry uses an attempt. The next one follows after the role's Backoff.
	ActionRetry Action = iota
	// ActionSplit is ActionRetry for a record that has shared its call. Every attempt after the first gets a call of its own,
	// so the batch is split, and only a bad record fails again.
	ActionSplit
	// ActionWait uses no attempt. The record waits for Step.Delay, or longer if its edge keeps getting such errors.
	ActionWait
	// ActionHold uses no attempt. The record waits for exactly the delay that the breaker has chosen.
	ActionHold
	// ActionDeadLetter stores the record as a dead letter, and then acks it. If the run has reached its limit of dead
	// letters, the record stays unacked for the next run instead.
	ActionDeadLetter
	// ActionTryOtherNodes uses no attempt. The sender stops the run unless another node can take the record, or its key.
	ActionTryOtherNodes
	// ActionStop stops the run, because the role cannot work. The record stays unacked.
	ActionStop
	// ActionStopAtRecord stops the run at a record that would be a dead letter, if those had a destination.
	ActionStopAtRecord
)

// Step is the result of Decide.
type Step struct {
	Action Action
	// StaysHere makes this node repeat the call. Otherwise the record goes back to its sender, which prefers another node.
	StaysHere bool
	Delay     time.Duration
	StopErr   error // for ActionStop
}

// Decide returns what a failed record does next. The first case that applies wins.
func Decide(f Facts) Step {
	again := func(action Action, delay time.Duration) Step {
		return Step{Action: action, StaysHere: f.KeepsOrder, Delay: delay}
	}
	useAttempt := again(ActionRetry, 0)
	if f.SharedCall {
		useAttempt.Action = ActionSplit
	}
	hasAttemptsLeft, hasStarted := f.Attempt < f.MaxAttempts, health.IsWorkStarted(f.Err)
	// A node is rated by comparison with its peers, so an Unrated one has no peer to move the work to.
	peerMayWork := f.Node != health.Unrated && f.Node != health.FailingLikePeers
	// A ConfigError in the middle of a call may be this node's alone. The call may have had effects, so it uses an attempt.
	countsAsPlain := hasStarted && peerMayWork
	// A role with a single attempt must not repeat a call, not even one that an unhealthy node has made.
	isNodeAtFault := f.Node == health.Ejected && f.MaxAttempts > 1 && !f.Class.IsPoison

	switch {
	case f.Class.IsConfig && !hasStarted && health.IsLocal(f.Err): // for example, this node lacks the program
		return again(ActionTryOtherNodes, LocalErrorDelay)
	case f.Class.IsConfig && !countsAsPlain:
		return Step{Action: ActionStop, StopErr: f.Err}
	case isNodeAtFault:
		return again(ActionWait, 0)
	case f.Breaker.Action == breaker.Stop:
		return Step{Action: ActionStop, StopErr: f.Breaker.Reason}
	case f.Breaker.Action == breaker.Hold:
		return again(ActionHold, f.Breaker.Delay)
	case f.Breaker.Action == breaker.UseAttempt: // never after the last attempt
		return useAttempt
	case f.Class.IsDoubt && hasAttemptsLeft:
		return useAttempt
	case f.Class.IsTransient:
		return again(ActionWait, max(f.Class.After, 0))
	case hasAttemptsLeft && !f.Class.IsPoison:
		return useAttempt
	case f.HasDeadLetters:
		return again(ActionDeadLetter, 0) // The record is retried if its dead letter cannot be stored.
	}
	return Step{Action: ActionStopAtRecord}
}
