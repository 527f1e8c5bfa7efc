package stream

import (
	"errors"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
)

// This file decides what happens to a record that has failed. decideNextStep is pure, and TestDecideNextStep is its
// specification. Inlet.handleFailedRecord collects the facts, and carries out the step.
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

// failureFacts is everything that decides the next step of a failed record.
type failureFacts struct {
	err                  error
	attempt, maxAttempts int              // attempt is the one that has failed, from 1
	sharedCall           bool             // the call had other records too
	keepsOrder           bool             // the input is keyed, merged or ordered, so later records must not overtake this one
	hasDeadLetters       bool             // the role has a dead letter store, or an edge at PortDead
	node                 health.Standing  // the worst that any sender thinks of this node
	breaker              breaker.Decision // the zero value if the role has no breaker, or that has no opinion
}

// A failureAction is one of the things that can happen to a failed record.
type failureAction int

const (
	// actionRetry uses an attempt. The next one follows after the role's Backoff.
	actionRetry failureAction = iota
	// actionSplit is actionRetry for a record that has shared its call. Every attempt after the first gets a call of its own,
	// so the batch is split, and only a bad record fails again.
	actionSplit
	// actionWait uses no attempt. The record waits for nextStep.delay, or longer if its edge keeps getting such errors.
	actionWait
	// actionHold uses no attempt. The record waits for exactly the delay that the breaker has chosen.
	actionHold
	// actionDeadLetter stores the record as a dead letter, and then acks it. If the run has reached its limit of dead
	// letters, the record stays unacked for the next run instead.
	actionDeadLetter
	// actionTryOtherNodes uses no attempt. The sender stops the run unless another node can take the record, or its key.
	actionTryOtherNodes
	// actionStop stops the run, because the role cannot work. The record stays unacked.
	actionStop
	// actionStopAtRecord stops the run at a record that would be a dead letter, if those had a destination.
	actionStopAtRecord
)

// nextStep is the result of decideNextStep.
type nextStep struct {
	action failureAction
	// staysHere makes this node repeat the call. Otherwise the record goes back to its sender, which prefers another node.
	staysHere bool
	delay     time.Duration
	stopErr   error // for actionStop
}

// decideNextStep returns what a failed record does next. The first case that applies wins.
func decideNextStep(f failureFacts) nextStep {
	again := func(action failureAction, delay time.Duration) nextStep {
		return nextStep{action: action, staysHere: f.keepsOrder, delay: delay}
	}
	useAttempt := again(actionRetry, 0)
	if f.sharedCall {
		useAttempt.action = actionSplit
	}
	retry, isTransient := errors.AsType[*retryError](f.err)
	_, isConfigError := errors.AsType[*ConfigError](f.err)
	hasAttemptsLeft, hasStarted := f.attempt < f.maxAttempts, health.IsWorkStarted(f.err)
	// A node is rated by comparison with its peers, so an Unrated one has no peer to move the work to.
	peerMayWork := f.node != health.Unrated && f.node != health.FailingLikePeers
	// A ConfigError in the middle of a call may be this node's alone. The call may have had effects, so it uses an attempt.
	countsAsPlain := hasStarted && peerMayWork
	// A role with a single attempt must not repeat a call, not even one that an unhealthy node has made.
	isNodeAtFault := f.node == health.Ejected && f.maxAttempts > 1 && !IsPoison(f.err)

	switch {
	case isConfigError && !hasStarted && health.IsLocal(f.err): // for example, this node lacks the program
		return again(actionTryOtherNodes, localErrorRetryDelay)
	case isConfigError && !countsAsPlain:
		return nextStep{action: actionStop, stopErr: f.err}
	case isNodeAtFault:
		return again(actionWait, 0)
	case f.breaker.Action == breaker.Stop:
		return nextStep{action: actionStop, stopErr: f.breaker.Reason}
	case f.breaker.Action == breaker.Hold:
		return again(actionHold, f.breaker.Delay)
	case f.breaker.Action == breaker.UseAttempt: // never after the last attempt
		return useAttempt
	case isTransient && retry.usesAttempt && hasAttemptsLeft: // Doubt
		return useAttempt
	case isTransient:
		return again(actionWait, max(retry.after, 0))
	case hasAttemptsLeft && !IsPoison(f.err):
		return useAttempt
	case f.hasDeadLetters:
		return again(actionDeadLetter, 0) // The record is retried if its dead letter cannot be stored.
	}
	return nextStep{action: actionStopAtRecord}
}
