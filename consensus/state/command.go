package state

import (
	"fmt"

	"weir/topology"
)

// Command is a proposed change to the State, and is stored as JSON in a Raft log entry. Each kind of command has a
// constructor, such as Admit or Apply, either in this file or next to the code that applies it. State.applyCommand
// dispatches on Kind.
//
// All kinds share this struct. The comment on a field names the constructors that set it.
type Command struct {
	Version  int                `json:"version"`
	Kind     Kind               `json:"kind"`
	Nodes    []topology.Node    `json:"nodes,omitempty"`    // Admit: the nodes to add; GiveUp: the node to declare lost
	IDs      []topology.NodeID  `json:"ids,omitempty"`      // Evict: the nodes to remove; Lead: the new leader
	Left     bool               `json:"left,omitempty"`     // Evict: the nodes left at their own request
	Pipeline *topology.Pipeline `json:"pipeline,omitempty"` // Create, Apply
	// At is the version of the state on which the proposer based the command, so that a stale command can be detected. It
	// is the pipeline's version for Apply, Remove and Settle, and State.Index for Pause and for Submit, which adds jobs.
	At      uint64   `json:"at,omitempty"`
	Name    string   `json:"name,omitempty"`    // pipeline name, for all commands on an existing pipeline
	Role    string   `json:"role,omitempty"`    // Pause; "" means all taps of the pipeline
	Paused  bool     `json:"paused,omitempty"`  // Pause; false means resume
	Failure *Failure `json:"failure,omitempty"` // Fail
	Opening *Opening `json:"opening,omitempty"` // Open: an output file that a sink has opened and truncated
	// Claims holds the claims on partitions that the constructor Claims makes. It holds one existing claim for Begin, which
	// stores the first position of a generation, and for Reset, which restarts the partition in a new generation.
	Claims      []Claim      `json:"claims,omitempty"`
	Checkpoints []Checkpoint `json:"marks,omitempty"` // Checkpoints: how far partitions are acked
	Gen         uint64       `json:"gen,omitempty"`   // Reset: the new generation
	Jobs        []Job        `json:"jobs,omitempty"`  // Submit: the jobs to add; Retry: the one job to run again
	JobUpdates  []JobUpdate  `json:"news,omitempty"`
	Processor   *Processor   `json:"processor,omitempty"` // Register: an HTTP worker that registers itself
	Token       *Token       `json:"token,omitempty"`     // Grant, Revoke: an access token for the API
	Rotation    *Rotation    `json:"rotation,omitempty"`  // Rotate: the next phase of a change of the cluster's secret
	LogID       uint64       `json:"log_id,omitempty"`    // Lead: the identifier to give the Raft log, if it is new
	// FeatureVersion is the version to which RaiseFeatureVersion upgrades the cluster. In a Lead command, it is the version
	// with which a new log starts.
	FeatureVersion int `json:"rules,omitempty"`

	Changes []ShardChange `json:"changes,omitempty"` // Regroup: changes to the replica sets of shards

	// Run holds the arguments of the commands for pipelines that run on a cron schedule. Those commands set the first
	// due time, start a run, mark a run to count as failed when it ends, and end a run.
	Run *RunChange `json:"run,omitempty"`

	// NowMS is the proposer's clock, in Unix milliseconds. It is set by the commands that change waiting jobs: Requeue
	// queues jobs again, Cancel cancels them, and Release starts those that are due.
	NowMS  int64 `json:"now_ms,omitempty"`
	Window int   `json:"window,omitempty"` // Release: how many jobs may be started and unfinished at a time

	Seen JobVersion `json:"seen,omitzero"` // Replace: the version of the job that the proposer has seen and wants to replace
}

// Kind is the type of a Command. The values are stored in the log and must not change.
type Kind string

const (
	kindNewLeader           Kind = "leader"
	kindAdmit               Kind = "admit"
	kindEvict               Kind = "evict"
	kindCreate              Kind = "create"
	kindApply               Kind = "apply"
	kindRemove              Kind = "remove"
	kindFinishDrain         Kind = "settle"
	kindPause               Kind = "pause"
	kindFailPipeline        Kind = "fail"
	kindOpenSinkFile        Kind = "open"
	kindClaim               Kind = "claim"
	kindBeginGeneration     Kind = "begin"
	kindCheckpoints         Kind = "marks"
	kindResetPartition      Kind = "reset"
	kindDeclareLost         Kind = "give_up"
	kindSubmitJobs          Kind = "submit"
	kindRetryJob            Kind = "retry"
	kindJobUpdates          Kind = "tell"
	kindRegisterProcessor   Kind = "register"
	kindGrantToken          Kind = "grant"
	kindRevokeToken         Kind = "revoke"
	kindRotateSecret        Kind = "rotate"
	kindRaiseFeatureVersion Kind = "rules"
)

// Admit returns a command that adds nodes to the roster or updates them. It ignores an incarnation (Node.Boot) that is
// outdated or has left the cluster.
func Admit(nodes ...topology.Node) Command {
	return Command{Version: commandVersion, Kind: kindAdmit, Nodes: nodes}
}

// Evict returns a command that removes nodes from the roster. graceful means that the nodes asked to leave.
func Evict(graceful bool, ids ...topology.NodeID) Command {
	return Command{Version: commandVersion, Kind: kindEvict, IDs: ids, Left: graceful}
}

// Create returns a command that creates a pipeline. It has no effect if a pipeline of that name exists.
func Create(p topology.Pipeline) Command {
	return Command{Version: commandVersion, Kind: kindCreate, Pipeline: &p}
}

// Apply returns a command that creates or updates a pipeline. It is a compare-and-swap: the command is rejected unless
// the current version is baseVersion, where 0 means that the pipeline does not exist.
func Apply(p topology.Pipeline, baseVersion uint64) Command {
	return Command{Version: commandVersion, Kind: kindApply, Pipeline: &p, At: baseVersion}
}

// Remove returns a command that removes a pipeline, provided that it is at the given version. The taps stop reading,
// and the pipeline is deleted once none of its records is in flight.
func Remove(name string, version uint64) Command {
	return Command{Version: commandVersion, Kind: kindRemove, Name: name, At: version}
}

// Settle returns a command that reports that a pipeline has finished draining: no record is in flight in the roles and
// edges that are being removed. Those are then deleted from the State.
func Settle(name string, version uint64) Command {
	return Command{Version: commandVersion, Kind: kindFinishDrain, Name: name, At: version}
}

// Pause returns a command that pauses or resumes a role, or all taps of the pipeline if role is "". seenIndex is the
// State.Index at the time of the user's request. A delayed command is rejected if it would undo a later request.
func Pause(name, role string, paused bool, seenIndex uint64) Command {
	return Command{Version: commandVersion, Kind: kindPause, Name: name, Role: role, Paused: paused, At: seenIndex}
}

// Fail returns a command that marks a pipeline as failed, which stops it. If it has already failed, the first reason
// is kept.
func Fail(name, reason string, exitCode int) Command {
	return FailWith(name, Failure{Reason: reason, ExitCode: exitCode})
}

// FailWith is like Fail, for a failure that may name its role.
func FailWith(name string, f Failure) Command {
	return Command{Version: commandVersion, Kind: kindFailPipeline, Name: name, Failure: &f}
}

// IsFrequent reports whether c is a job command. Job commands can arrive many times a second, each with a waiting
// caller. Most goroutines that wait for changes of the State have no interest in jobs, so these commands wake only the
// ones that have asked for changes to jobs too.
func IsFrequent(c Command) bool {
	switch c.Kind {
	case kindSubmitJobs, kindRetryJob, kindJobUpdates, kindEnqueueJobs, kindRequeueJobs, kindCancelJobs, kindReleaseJobs, kindReplaceJob:
		return true
	}
	return false
}

// CheckProposal returns an error if the leader must not accept c from another node.
func CheckProposal(c Command) error {
	if c.Version != commandVersion {
		return fmt.Errorf("the leader knows commands of version %d, not %d: upgrade weir there", commandVersion, c.Version)
	}
	switch c.Kind {
	case kindAdmit, kindEvict, kindDeclareLost, kindSetNodeUnfit, kindCreate,
		kindApply, kindRemove, kindFinishDrain, kindPause, kindFailPipeline, kindOpenSinkFile,
		kindClaim, kindBeginGeneration, kindCheckpoints, kindResetPartition, kindPatchedCheckpoints, kindPatchedReset,
		kindSubmitJobs, kindRetryJob, kindJobUpdates, kindRegisterProcessor, kindGrantToken, kindRevokeToken, kindRotateSecret,
		kindEjectNode, kindReinstateNode, kindOfferShardHost, kindChangeReplicas,
		kindEnqueueJobs, kindRequeueJobs, kindCancelJobs, kindReleaseJobs,
		kindSetFirstDueTime, kindStartDueRun, kindStartRunNow, kindDeferRunFailure, kindEndRun,
		kindCreateResponseCache, kindRetirePartitions, kindRememberIDs, kindReplaceJob:
		return nil
	}
	return fmt.Errorf("the leader does not accept the command %q from other nodes", c.Kind)
}

// Lead returns the command that every new leader appends as its first entry. logID becomes the identifier of the Raft
// log if the log is new.
func Lead(id topology.NodeID, logID uint64) Command {
	return Command{Version: commandVersion, Kind: kindNewLeader, IDs: []topology.NodeID{id}, LogID: logID}
}

// Rejection is the error for a command that the leader's State rejects. Its text gives the reason.
type Rejection string

func (r Rejection) Error() string { return string(r) }
