// Package health decides whether a node works, by comparing it with its peers. If all nodes do equally badly, none is sick:
// then the cause is the input, the program or the store. The rules are pure functions, and their callers have the clock.
package health

import (
	"errors"
	"time"
)

// Cause is what is wrong with a node.
type Cause string

// The causes.
const (
	CauseFailing Cause = "failing" // It fails records that other nodes handle.
	CauseHung    Cause = "hung"    // A write of its sink does not return.
	CauseSlow    Cause = "slow"    // It is far slower than its peers.
)

// Finding is what a sender has found out about a node downstream. It is kept after the node has recovered, for summaries.
type Finding struct {
	Node     string    `json:"node"`
	Cause    Cause     `json:"cause"`
	Evidence string    `json:"evidence"`
	Since    time.Time `json:"since"`
	Out      bool      `json:"out,omitempty"`   // The node gets only probes.
	Over     bool      `json:"over,omitempty"`  // The node has recovered.
	Times    int       `json:"times,omitempty"` // So often it was taken out.
	Move     bool      `json:"move,omitempty"`  // It owns slots of a keyed edge, and these should move now.
}

// MarkLocal marks an error whose cause may be this machine alone, such as a missing program or a broken disk.
// Nothing that was acked may be in doubt, since the run continues if another node can do the work.
func MarkLocal(err error) error { return scopedError{err, true} }

// MarkNonLocal undoes Local for an error that has left damaged output, which no other node can repair.
func MarkNonLocal(err error) error { return scopedError{err, false} }

// IsLocal reports whether Local has marked an error.
func IsLocal(err error) bool {
	e, _ := errors.AsType[scopedError](err)
	return e.local
}

type scopedError struct {
	error
	local bool
}

func (e scopedError) Unwrap() error { return e.error }

// ErrAbandoned ends the context of a write whose records go to other nodes. A sink takes back what it can of that write.
var ErrAbandoned = errors.New("the write is abandoned, since the node is taken out of its role")

// MarkWorkStarted marks a Local error of a record that has one attempt, and on which work may have begun. No node may run it again.
func MarkWorkStarted(err error) error { return begunError{err} }

// IsWorkStarted reports whether Begun has marked an error.
func IsWorkStarted(err error) bool {
	_, ok := errors.AsType[begunError](err)
	return ok
}

type begunError struct{ error }

func (e begunError) Unwrap() error { return e.error }
