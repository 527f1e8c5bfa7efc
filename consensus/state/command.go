package state

import (
	"fmt"

	"weir/topology"
)

// Command is a proposed change to the State, and is stored as JSON in a Raft log entry. Constructors such as Admit,
// Apply and Claims build commands, and State.applyCommand dispatches each Kind to the method that applies it.
//
// All kinds share this struct. The comment on a field lists the kinds that use it, by the names of their constructors.
type Command struct {
	Version     int                `json:"version"`
	Kind        Kind               `json:"kind"`
	Nodes       []topology.Node    `json:"nodes,omitempty"`    // Admit, GiveUp
	IDs         []topology.NodeID  `json:"ids,omitempty"`      // Evict; Lead (one ID)
	Left        bool               `json:"left,omitempty"`     // Evict: the nodes asked to leave
	Pipeline    *topology.Pipeline `json:"pipeline,omitempty"` // Create, Apply
	At          uint64             `json:"at,omitempty"`       // Apply, Remove, Settle: pipeline version; Pause, Submit: State.Index
	Name        string             `json:"name,omitempty"`     // pipeline name, for all commands on an existing pipeline
	Role        string             `json:"role,omitempty"`     // Pause; "" means all taps of the pipeline
	Paused      bool               `json:"paused,omitempty"`   // Pause; false means resume
	Failure     *Failure           `json:"failure,omitempty"`  // Fail
	Opening     *Opening           `json:"opening,omitempty"`  // Open
	Claims      []Claim            `json:"claims,omitempty"`   // Claims; Begin, Reset (one claim)
	Checkpoints []Checkpoint       `json:"marks,omitempty"`
	Gen         uint64             `json:"gen,omitempty"`  // Reset: the new generation
	Jobs        []Job              `json:"jobs,omitempty"` // Submit; Retry (one job)
	News        []News             `json:"news,omitempty"` // Tell: the job updates
	Processor   *Processor         `json:"processor,omitempty"`
	Token       *Token             `json:"token,omitempty"` // Grant, Revoke
	Rotation    *Rotation          `json:"rotation,omitempty"`
	LogID       uint64             `json:"log_id,omitempty"` // Lead: the LogID of a new log
	Rules       int                `json:"rules,omitempty"`  // Raise: feature version; Lead: that of a new log

	Changes []ShardChange `json:"changes,omitempty"` // Regroup

	Run *RunChange `json:"run,omitempty"` // Arm, StartDue, StartNow, FlawRun, EndRun

	NowMS  int64 `json:"now_ms,omitempty"` // Requeue, Cancel, Release: the proposer's clock, in Unix ms
	Window int   `json:"window,omitempty"` // Release: the limit on open jobs

	Seen JobVersion `json:"seen,omitzero"` // Replace: the job version to replace
}

// Kind is the type of a Command. The values are stored in the log and must not change.
type Kind string

const (
	kindLeader      Kind = "leader"
	kindAdmit       Kind = "admit"
	kindEvict       Kind = "evict"
	kindCreate      Kind = "create"
	kindApply       Kind = "apply"
	kindRemove      Kind = "remove"
	kindSettle      Kind = "settle"
	kindPause       Kind = "pause"
	kindFail        Kind = "fail"
	kindOpen        Kind = "open"
	kindClaim       Kind = "claim"
	kindBegin       Kind = "begin"
	kindCheckpoints Kind = "marks"
	kindReset       Kind = "reset"
	kindGiveUp      Kind = "give_up"
	kindSubmit      Kind = "submit"
	kindRetry       Kind = "retry"
	kindJobUpdates  Kind = "tell"
	kindRegister    Kind = "register"
	kindGrant       Kind = "grant"
	kindRevoke      Kind = "revoke"
	kindRotate      Kind = "rotate"
	kindRules       Kind = "rules"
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
	return Command{Version: commandVersion, Kind: kindSettle, Name: name, At: version}
}

// Pause returns a command that pauses or resumes a role, or all taps of the pipeline if role is "". seenIndex is the
// State.Index at the time of the user's request. A delayed command is rejected if it would undo a later request.
func Pause(name, role string, paused bool, seenIndex uint64) Command {
	return Command{Version: commandVersion, Kind: kindPause, Name: name, Role: role, Paused: paused, At: seenIndex}
}

// Fail returns a command that marks a pipeline as failed, which stops it. If it has already failed, the first reason
// is kept.
func Fail(name, reason string, exitCode int) Command {
	return Command{Version: commandVersion, Kind: kindFail, Name: name, Failure: &Failure{reason, exitCode}}
}

// IsFrequent reports whether c is a job command. These can arrive many times a second, each with a waiting caller.
func IsFrequent(c Command) bool {
	switch c.Kind {
	case kindSubmit, kindRetry, kindJobUpdates, kindEnqueue, kindRequeue, kindCancel, kindRelease, kindReplace:
		return true
	}
	return false
}

// CheckProposal returns an error if the leader must not accept c from another node.
func CheckProposal(c Command) error {
	if c.Version != commandVersion {
		return fmt.Errorf("the leader knows commands of version %d, not %d: run a newer program there", commandVersion, c.Version)
	}
	switch c.Kind {
	case kindAdmit, kindEvict, kindGiveUp, kindUnfit, kindCreate, kindApply, kindRemove, kindSettle, kindPause, kindFail, kindOpen,
		kindClaim, kindBegin, kindCheckpoints, kindReset, kindSubmit, kindRetry, kindJobUpdates, kindRegister, kindGrant, kindRevoke, kindRotate,
		kindEject, kindReinstate, kindOffer, kindRegroup, kindEnqueue, kindRequeue, kindCancel, kindRelease,
		kindArm, kindStartDue, kindStartNow, kindDeferFailure, kindEndRun, kindCreateResponseCache, kindRetire, kindRememberIDs, kindReplace:
		return nil
	}
	return fmt.Errorf("the leader takes no command %q from other nodes", c.Kind)
}

// Lead returns the command that every new leader appends as its first entry.
func Lead(id topology.NodeID, logID uint64) Command {
	return Command{Version: commandVersion, Kind: kindLeader, IDs: []topology.NodeID{id}, LogID: logID}
}

// Refusal is the error for a command that the leader's State rejects. Its text gives the reason.
type Refusal string

func (r Refusal) Error() string { return string(r) }
