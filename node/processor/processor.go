// Package processor calls processors, which are external HTTP workers that register themselves with the cluster.
// Programs that use weir do not need this package.
package processor

import "weir/internal/jobs/processor"

type (
	// Processors calls the registered processors on behalf of one node. Run checks their health, Handler returns the
	// handler for a role that uses them, Routes adds the HTTP API, and Answers returns the RPC handlers for other nodes.
	Processors = processor.Processors
	// Config configures New. Self is the node's ID, Log is the cluster's log, Jobs runs jobs, Peers calls other nodes, and
	// Slog is the logger.
	Config = processor.Config
	// Log is the cluster's Raft log. It has the methods State, Changed, Await, Awaited and Propose of consensus.Consensus.
	// Await starts to capture the outcome of a job, and Awaited returns that outcome.
	Log = processor.Log
	// Jobs submits jobs and waits for them. It has the methods Submit and Wait of node.Node.
	Jobs = processor.Jobs
	// Outcome is the status of an action, which is a job that passes a document through a list of processors. It holds
	// the action's ID, the job's State, its Result or Error, and the Steps that have completed.
	Outcome = processor.Outcome
)

var (
	// New returns the Processors for a node.
	New = processor.New
	// OutcomeOf returns the Outcome of the job that runs an action.
	OutcomeOf = processor.OutcomeOf
)
