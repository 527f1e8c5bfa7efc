// Package health detects unhealthy nodes by comparing each with its peers. If all nodes do equally badly, none of them
// is unhealthy, because the cause must then be the input, the program or the sink's destination. The package reads no
// clock: its checks are pure functions, and their callers supply the time.
package health

import (
	"errors"
	"time"
)

// Cause classifies what is wrong with a node.
type Cause string

// The causes for which a node can be reported.
const (
	CauseFailing Cause = "failing" // it fails records that other nodes process successfully
	CauseHung    Cause = "hung"    // a write to its sink does not return
	CauseSlow    Cause = "slow"    // it is far slower than its peers
)

// Finding is a sender's diagnosis of a problem with a downstream node. It is retained after the node has recovered, so
// that summaries can show it.
type Finding struct {
	Node     string    `json:"node"`
	Cause    Cause     `json:"cause"`
	Evidence string    `json:"evidence"`
	Since    time.Time `json:"since"`
	Out      bool      `json:"out,omitempty"`   // the node is ejected from the role, and receives only probes
	Over     bool      `json:"over,omitempty"`  // the problem has ended, and the node has recovered
	Times    int       `json:"times,omitempty"` // how often the node has been ejected
	Move     bool      `json:"move,omitempty"`  // the cluster is asked to move the node's slots of a keyed edge to other nodes
}

// MarkLocal marks an error whose cause may be specific to this machine, such as a missing program or a broken disk. Such
// an error does not stop the run if another node can do the work. Do not mark an error after which acked data may be lost
// or damaged, because the run would continue as if that data were intact.
func MarkLocal(err error) error { return scopedError{err, true} }

// MarkNonLocal overrides MarkLocal for an error that has left damaged output, which no other node can repair.
func MarkNonLocal(err error) error { return scopedError{err, false} }

// IsLocal reports whether err was marked by MarkLocal, and not overridden.
func IsLocal(err error) bool {
	e, _ := errors.AsType[scopedError](err)
	return e.local
}

type scopedError struct {
	error
	local bool
}

func (e scopedError) Unwrap() error { return e.error }

// ErrAbandoned is the cause with which the context of a write is cancelled when its records are rerouted to other
// nodes. A sink should then undo as much of that write as it can.
var ErrAbandoned = errors.New("the write is abandoned, since the node is ejected from its role")

// MarkWorkStarted adds to an error from MarkLocal that the processing of a record may already have started. After a
// local error, a record normally goes to another node. This mark prevents that for a record that is allowed only one
// attempt, which must not run twice.
func MarkWorkStarted(err error) error { return workStartedError{err} }

// IsWorkStarted reports whether err was marked by MarkWorkStarted.
func IsWorkStarted(err error) bool {
	_, ok := errors.AsType[workStartedError](err)
	return ok
}

type workStartedError struct{ error }

func (e workStartedError) Unwrap() error { return e.error }
