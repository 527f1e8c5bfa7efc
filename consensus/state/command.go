package state

import (
	"fmt"

	"weir/topology"
)

// Command is a change of the State. Admit, Evict, GiveUp, Create, Apply, Remove, Settle, Pause, Fail, Open, Claims, Begin,
// Checkpoints and Reset return one. State has a method for each that carries it out.
type Command struct {
	Version     int                `json:"version"`
	Kind        Kind               `json:"kind"`
	Nodes       []topology.Node    `json:"nodes,omitempty"`    // admit, give up
	IDs         []topology.NodeID  `json:"ids,omitempty"`      // evict; leader: one
	Left        bool               `json:"left,omitempty"`     // evict
	Pipeline    *topology.Pipeline `json:"pipeline,omitempty"` // create, apply
	At          uint64             `json:"at,omitempty"`       // apply, remove, settle: pipeline version; pause, submit: State index
	Name        string             `json:"name,omitempty"`     // fail, remove, settle, pause, open, claim, begin, reset
	Role        string             `json:"role,omitempty"`     // pause; "" = the whole pipeline
	Paused      bool               `json:"paused,omitempty"`   // pause; false = resume
	Failure     *Failure           `json:"failure,omitempty"`  // fail
	Opening     *Opening           `json:"opening,omitempty"`  // open
	Claims      []Claim            `json:"claims,omitempty"`   // claim; begin, reset: one
	Checkpoints []Checkpoint       `json:"marks,omitempty"`
	Gen         uint64             `json:"gen,omitempty"`  // reset
	Jobs        []Job              `json:"jobs,omitempty"` // submit; retry: one
	News        []News             `json:"news,omitempty"` // tell
	Processor   *Processor         `json:"processor,omitempty"`
	Token       *Token             `json:"token,omitempty"` // grant, revoke
	Rotation    *Rotation          `json:"rotation,omitempty"`
	LogID       uint64             `json:"log_id,omitempty"` // leader: the LogID of a new log
	Rules       int                `json:"rules,omitempty"`  // rules; leader: those of a new log

	Changes []ShardChange `json:"changes,omitempty"` // regroup

	Run *RunChange `json:"run,omitempty"` // arm, start due, start now, flaw run, end run

	NowMS  int64 `json:"now_ms,omitempty"` // requeue, cancel, release: the proposer's clock
	Window int   `json:"window,omitempty"` // release

	Seen JobVersion `json:"seen,omitzero"` // replace
}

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
	kindTell        Kind = "tell"
	kindRegister    Kind = "register"
	kindGrant       Kind = "grant"
	kindRevoke      Kind = "revoke"
	kindRotate      Kind = "rotate"
	kindRules       Kind = "rules"
)

// Admit adds nodes to the roster, or updates them. It ignores a node in an older boot, or in one that left.
func Admit(nodes ...topology.Node) Command {
	return Command{Version: commandVersion, Kind: kindAdmit, Nodes: nodes}
}

// Evict removes nodes from the roster. left says that they asked to leave.
func Evict(left bool, ids ...topology.NodeID) Command {
	return Command{Version: commandVersion, Kind: kindEvict, IDs: ids, Left: left}
}

// Create creates a pipeline. If the cluster has one of that name, it changes nothing.
func Create(p topology.Pipeline) Command {
	return Command{Version: commandVersion, Kind: kindCreate, Pipeline: &p}
}

// Apply creates or changes a pipeline. The change is refused if the version of the present pipeline is not at. 0 = there is none
func Apply(p topology.Pipeline, at uint64) Command {
	return Command{Version: commandVersion, Kind: kindApply, Pipeline: &p, At: at}
}

// Remove ends a pipeline if its version is at. Its taps stop reading. The cluster forgets it when none of its records is in
// flight.
func Remove(name string, at uint64) Command {
	return Command{Version: commandVersion, Kind: kindRemove, Name: name, At: at}
}

// Settle says that no record is in flight in the part of a pipeline that is leaving. The cluster forgets this part.
func Settle(name string, at uint64) Command {
	return Command{Version: commandVersion, Kind: kindSettle, Name: name, At: at}
}

// Pause pauses or resumes a role, or all taps of a pipeline if role is "". at is the State's index when the user asked for it.
// If the user asked for the opposite later, an old command that arrives late is refused.
func Pause(name, role string, paused bool, at uint64) Command {
	return Command{Version: commandVersion, Kind: kindPause, Name: name, Role: role, Paused: paused, At: at}
}

// Fail stops a pipeline for good. If it has failed before, the first reason stays.
func Fail(name, reason string, exitCode int) Command {
	return Command{Version: commandVersion, Kind: kindFail, Name: name, Failure: &Failure{reason, exitCode}}
}

// IsFrequent reports whether commands of this kind come many times a second, each with a caller who waits for it: those about jobs.
func IsFrequent(c Command) bool {
	switch c.Kind {
	case kindSubmit, kindRetry, kindTell, kindEnqueue, kindRequeue, kindCancel, kindRelease, kindReplace:
		return true
	}
	return false
}

// CheckProposal returns an error for a command that a leader does not take from another node.
func CheckProposal(c Command) error {
	if c.Version != commandVersion {
		return fmt.Errorf("the leader knows commands of version %d, not %d: run a newer program there", commandVersion, c.Version)
	}
	switch c.Kind {
	case kindAdmit, kindEvict, kindGiveUp, kindUnfit, kindCreate, kindApply, kindRemove, kindSettle, kindPause, kindFail, kindOpen,
		kindClaim, kindBegin, kindCheckpoints, kindReset, kindSubmit, kindRetry, kindTell, kindRegister, kindGrant, kindRevoke, kindRotate,
		kindEject, kindReinstate, kindOffer, kindRegroup, kindEnqueue, kindRequeue, kindCancel, kindRelease,
		kindArm, kindStartDue, kindStartNow, kindFlawRun, kindEndRun, kindKeepAnswers, kindRetire, kindRememberIDs, kindReplace:
		return nil
	}
	return fmt.Errorf("the leader takes no command %q from other nodes", c.Kind)
}

// Lead is the first entry of every new leader.
func Lead(id topology.NodeID, logID uint64) Command {
	return Command{Version: commandVersion, Kind: kindLeader, IDs: []topology.NodeID{id}, LogID: logID}
}

// Refusal says why the leader's State refuses a command.
type Refusal string

func (r Refusal) Error() string { return string(r) }
