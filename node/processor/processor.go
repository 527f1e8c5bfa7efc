// Package processor, which programs that use weir do not need, calls HTTP workers that register themselves with the cluster.
package processor

import "weir/internal/jobs/processor"

type (
	// Processors calls the processors for a node. It has the methods Run, Handler, Routes and Answers.
	Processors = processor.Processors
	// Config has the node's ID in Self, the cluster's Log, its Jobs, the Peers that it calls, and its logger in Slog.
	Config = processor.Config
	// Log is the cluster's log, with the methods State, Changed, Await, Awaited and Propose of consensus.Consensus.
	Log = processor.Log
	// Jobs has the methods Submit and Wait of node.Node.
	Jobs = processor.Jobs
	// Outcome has the ID of an action, its State as that of a job, its Result or Error, and the Steps that are done.
	Outcome = processor.Outcome
)

var (
	// New makes the Processors of a node.
	New = processor.New
	// OutcomeOf returns the Outcome of an action's job.
	OutcomeOf = processor.OutcomeOf
)
