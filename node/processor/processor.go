// Package processor calls processors, which are external HTTP workers that register themselves with the cluster.
// Programs that use weir do not need this package.
package processor

import "weir/internal/jobs/processor"

type (
	// Processors calls the registered processors on behalf of one node. Its method Run checks their health, and Handler
	// returns the handler for a role that uses them. Routes registers the endpoints of the HTTP API. Answers has nothing to
	// do with the response cache: it returns the handlers for RPCs from other nodes.
	Processors = processor.Processors
	// Config configures New. Self is the node's ID, Log is the cluster's Raft log, Jobs submits jobs, Peers calls other
	// nodes, and Slog is the logger.
	Config = processor.Config
	// Log is the cluster's Raft log. It has the methods State, Changed, Await, Awaited and Propose of consensus.Consensus.
	// Await registers interest in a job, so that its result is retained when it finishes. Awaited returns that result.
	Log = processor.Log
	// Jobs submits jobs and waits for them. It has the methods Submit and Wait of node.Node.
	Jobs = processor.Jobs
	// Outcome is the status of an action. An action is a job that passes a document through a list of processors, one after
	// another. An Outcome holds the action's ID, the job's State, its Result or Error, and in Steps the processor calls that
	// have completed.
	Outcome = processor.Outcome
)

var (
	// New returns the Processors for a node.
	New = processor.New
	// OutcomeOf returns the Outcome of the job that runs an action.
	OutcomeOf = processor.OutcomeOf
)
