package consensus

import (
	"weir/consensus/state"
	"weir/topology"
)

// These aliases let callers use the replicated state machine without importing package state, which documents them.
// Their names are part of weir's public API and cannot change, so a comment gives the usual term where it differs.
type (
	Checkpoint      = state.Checkpoint
	Claim           = state.Claim
	Command         = state.Command
	Departure       = state.Departure // a node that has left the roster
	Election        = state.Election  // a change of leader
	Failure         = state.Failure   // why a pipeline has failed
	Host            = state.Host      // a node that offers to store a role's shards
	Job             = state.Job
	JobFailure      = state.JobFailure
	JobFence        = state.JobFence // records that a job was rejected, so that a delayed earlier submission of it is rejected too
	JobResult       = state.JobResult
	JobState        = state.JobState
	JobStep         = state.JobStep // records on which node and for how long a role processed a record of a job
	Jobs            = state.Jobs
	Leaving         = state.Leaving // the roles and edges of a pipeline that are draining before their removal
	News            = state.News    // a job update
	Opening         = state.Opening // records that a sink has opened and truncated a file
	Pipeline        = state.Pipeline
	Processor       = state.Processor // a registered HTTP worker
	Refusal         = state.Refusal   // the state machine's rejection of a command
	Replica         = state.Replica
	Server          = state.Server // a raft server ID
	Shard           = state.Shard
	ShardChange     = state.ShardChange
	ShardChangeKind = state.ShardChangeKind
	State           = state.State
	Token           = state.Token // an API access token
)

// Constants of package state.
const (
	AnswersName    = state.AnswersName    // name under which the response cache is stored as if it were a pipeline
	CheckpointsMax = state.CheckpointsMax // maximum number of checkpoints in one command
	ErrBusy        = state.ErrBusy        // rejects a command because the State has no space for a job or its result
	JobAccepted    = state.JobAccepted
	JobBytesMax    = state.JobBytesMax
	JobCancelled   = state.JobCancelled
	JobDone        = state.JobDone
	JobFailed      = state.JobFailed
	JobScheduled   = state.JobScheduled
	JobTimedOut    = state.JobTimedOut
	LedgerBytesMax = state.LedgerBytesMax // maximum size of a read history
	NewsMax        = state.NewsMax        // maximum number of job updates in one command
	NoRoom         = state.NoRoom         // failure reason of a job whose outcome did not fit into the State
	RulesNow       = state.RulesNow       // baseline feature version, which a cluster adopts as soon as all nodes support it
	RulesQueue     = state.RulesQueue     // feature version that adds shards, ejections, job backlogs and schedules
	ShardBind      = state.ShardBind      // record the ID of the key-value store that a shard's first owner has created
	ShardCopied    = state.ShardCopied    // the candidate has caught up, and replaces the backup
	ShardCopy      = state.ShardCopy      // make a node the candidate
	ShardDrop      = state.ShardDrop      // remove a failed backup or candidate
	ShardLost      = state.ShardLost      // remove a replica; the backup succeeds a removed owner
	ShardPlace     = state.ShardPlace     // choose the first owner of a shard that has no key-value store yet
	ShardSwap      = state.ShardSwap      // swap the owner and the backup
	Vacant         = state.Vacant         // successor of a claim that was restored from a saved State, until a node takes it over
)

// Command constructors and helper functions of package state.
var (
	Admit       = state.Admit // adds nodes to the roster
	Apply       = state.Apply // creates or updates a pipeline
	Begin       = state.Begin // starts a generation by storing the position after its first record, which identifies the input
	Checkpoints = state.Checkpoints
	Claims      = state.Claims      // assigns partitions to nodes
	Continue    = state.Continue    // restarts a partition as Reset does, and also sets its read history
	Create      = state.Create      // creates a pipeline unless it exists
	Eject       = state.Eject       // ejects an unhealthy node from a role
	Evict       = state.Evict       // removes nodes from the roster
	Fail        = state.Fail        // marks a pipeline as failed
	GiveUp      = state.GiveUp      // declares a node lost
	Grant       = state.Grant       // adds an access token
	KeepAnswers = state.KeepAnswers // creates the response cache
	Offer       = state.Offer       // offers a node as a host for a role's shards
	Open        = state.Open        // records that a sink has opened a file
	Pause       = state.Pause       // pauses or resumes a role
	Probe       = state.Probe       // tests whether jobs exist; unrelated to the probes of suspect nodes
	Raise       = state.Raise       // raises the feature version
	Register    = state.Register    // adds or updates an HTTP worker
	Regroup     = state.Regroup     // changes the replica sets of a role's shards
	Reinstate   = state.Reinstate   // ends a node's ejection
	Remove      = state.Remove      // removes a pipeline
	Reset       = state.Reset       // restarts a partition from its first record
	Retry       = state.Retry       // starts a new attempt of an ended job
	Revoke      = state.Revoke      // removes an access token
	Settle      = state.Settle      // deletes the roles and edges that have finished draining
	ShardOf     = state.ShardOf     // maps a slot to its shard
	Submit      = state.Submit      // submits jobs
	Tell        = state.Tell        // applies updates to jobs
	Unregister  = state.Unregister  // removes an HTTP worker
	Withdraw    = state.Withdraw    // ejects a node that cannot run a role at all
)

// Unfit returns a command that records whether a node is unable to start a shipped role. A role is shipped if the node
// gets its definition from the Raft log instead of from a local pipeline file.
func Unfit(pipeline, role string, id topology.NodeID, unfit bool) Command {
	return state.Unfit(pipeline, role, id, unfit)
}

// RulesKnown is the newest feature version that release 0.4.0 supports.
//
// Deprecated: Use NewestRules.
const RulesKnown = state.RulesQueue

// NewestRules returns the newest feature version that this program supports. The cluster's feature version,
// State.Rules, determines which commands and fields the log may contain.
func NewestRules() int { return state.NewestRules() }
