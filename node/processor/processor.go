// Package processor calls processors, which are external HTTP workers that register themselves with the cluster. It only
// re-exports names from the package of the same name in weir/internal/jobs. Programs that use weir do not need this
// package.
package processor

import "weir/internal/jobserver/processor"

type (
	// Processors calls the registered processors on behalf of one node. Its method Run checks their health, and Handler
	// returns the handler for a role that uses them. Routes registers the endpoints of the HTTP API, and Answers returns the
	// handlers for RPCs from other nodes.
	Processors = processor.Processors
	// Config configures New. Self is the node's ID, Log is the cluster's Raft log, Jobs submits jobs, Peers calls other
	// nodes, and Slog is the logger.
	Config = processor.Config
	// Log is the interface through which this package reads the cluster's state and proposes commands to the Raft log.
	// consensus.Consensus implements it, with the methods State, Changed, Await, Awaited and Propose. Await does not block: it
	// only asks for a job's result to be retained when the job finishes. Awaited returns that result.
	Log = processor.Log
	// Jobs submits jobs and waits for them. It has the methods Submit and Wait of node.Node.
	Jobs = processor.Jobs
	// Outcome reports the status of an action, which is a job that passes a document through a list of processors, one after
	// another. An Outcome holds the action's ID, the job's State, and its Result or Error. Its field Steps lists the calls of
	// processors that have completed.
	Outcome = processor.Outcome
)

var (
	// New returns the Processors for a node.
	New = processor.New
	// OutcomeOf returns the Outcome of the job that runs an action.
	OutcomeOf = processor.OutcomeOf
)
