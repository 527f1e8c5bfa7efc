// Package jobs runs the jobs of a pipeline as ordinary records. Tap reads them from the cluster's log, and Sink commits their results.
//
//	queue ──> backlog ── admit ──> open jobs ──> Tap ──> roles ──> Sink ──> results ──> queue
//
// Package queue answers clients, admit decides how many jobs are open, and processor calls HTTP workers that register themselves.
// The state machine is in consensus/state. A reader of Tap has three goroutines, which its Close ends: tellEnded, wake and resize.
package jobs

import (
	"context"
	"slices"
	"strconv"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// Headers of the records of a job.
const (
	HeaderJob    = "weir-job"            // its ID
	headerNumber = HeaderJob + "-number" // of its attempt
	headerStep   = HeaderJob + "-step-"  // and a role: when the record passed the role, and on which node
)

// partition is the only one: a sink writes records of one partition at a time, and each Write waits for the log.
const partition = "jobs"

// Log is what the package needs of the cluster's log.
type Log interface {
	State() *consensus.State
	Moved() <-chan struct{}
	Propose(context.Context, consensus.Command) error
}

// TakenBy reports whether a pipeline takes jobs.
func TakenBy(p topology.Pipeline) bool {
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
}

// Waiting returns how many jobs of a pipeline its tap has not been given. They never start once the tap is gone.
func Waiting(p consensus.Pipeline) int {
	if p.Jobs == nil {
		return 0
	}
	return p.Jobs.Backlog.Len()
}

// NumberOf returns the number of a record's job; 0: it is of none.
func NumberOf(r *stream.Record) uint64 {
	n, _ := strconv.ParseUint(r.Header[headerNumber], 10, 64)
	return n
}

// over reports whether a job has ended. A node may not know the newest jobs yet.
func over(jobs *consensus.Jobs, number uint64) bool {
	return number > 0 && jobs != nil && number <= jobs.Last && jobs.OpenAt(number) == nil
}
