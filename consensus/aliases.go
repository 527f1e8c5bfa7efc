package consensus

import (
	"weir/consensus/state"
	"weir/topology"
)

// These aliases let callers use the replicated state machine without importing package state, which documents them.
type (
	Checkpoint      = state.Checkpoint
	Claim           = state.Claim
	Command         = state.Command
	Departure       = state.Departure
	Election        = state.Election
	Failure         = state.Failure
	Host            = state.Host
	Job             = state.Job
	JobFailure      = state.JobFailure
	JobFence        = state.JobFence
	JobResult       = state.JobResult
	JobState        = state.JobState
	JobStep         = state.JobStep
	Jobs            = state.Jobs
	Leaving         = state.Leaving
	News            = state.News
	Opening         = state.Opening
	Pipeline        = state.Pipeline
	Processor       = state.Processor
	Refusal         = state.Refusal
	Replica         = state.Replica
	Server          = state.Server
	Shard           = state.Shard
	ShardChange     = state.ShardChange
	ShardChangeKind = state.ShardChangeKind
	State           = state.State
	Token           = state.Token
)

// Constants of package state.
const (
	AnswersName    = state.AnswersName
	CheckpointsMax = state.CheckpointsMax
	ErrBusy        = state.ErrBusy
	JobAccepted    = state.JobAccepted
	JobBytesMax    = state.JobBytesMax
	JobCancelled   = state.JobCancelled
	JobDone        = state.JobDone
	JobFailed      = state.JobFailed
	JobScheduled   = state.JobScheduled
	JobTimedOut    = state.JobTimedOut
	LedgerBytesMax = state.LedgerBytesMax
	NewsMax        = state.NewsMax
	NoRoom         = state.NoRoom
	RulesNow       = state.RulesNow
	RulesQueue     = state.RulesQueue
	ShardBind      = state.ShardBind
	ShardCopied    = state.ShardCopied
	ShardCopy      = state.ShardCopy
	ShardDrop      = state.ShardDrop
	ShardLost      = state.ShardLost
	ShardPlace     = state.ShardPlace
	ShardSwap      = state.ShardSwap
	Vacant         = state.Vacant
)

// Command constructors and helper functions of package state.
var (
	Admit       = state.Admit
	Apply       = state.Apply
	Begin       = state.Begin
	Checkpoints = state.Checkpoints
	Claims      = state.Claims
	Continue    = state.Continue
	Create      = state.Create
	Eject       = state.Eject
	Evict       = state.Evict
	Fail        = state.Fail
	GiveUp      = state.GiveUp
	Grant       = state.Grant
	KeepAnswers = state.KeepAnswers
	Offer       = state.Offer
	Open        = state.Open
	Pause       = state.Pause
	Probe       = state.Probe
	Raise       = state.Raise
	Register    = state.Register
	Regroup     = state.Regroup
	Reinstate   = state.Reinstate
	Remove      = state.Remove
	Reset       = state.Reset
	Retry       = state.Retry
	Revoke      = state.Revoke
	Settle      = state.Settle
	ShardOf     = state.ShardOf
	Submit      = state.Submit
	Tell        = state.Tell
	Unregister  = state.Unregister
	Withdraw    = state.Withdraw
)

// Unfit returns a command that records whether a node is unable to start a shipped role, that is, a role with a Spec.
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
