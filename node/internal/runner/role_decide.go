package runner

import (
	"cmp"
	"errors"

	"weir/internal/failure/reasoncode"
	"weir/internal/state/shardhost"
	"weir/node/internal/links"
)

// This file decides whether a running role must restart, and where a role with state stores that state. It is pure:
// role_start.go and role_shards.go collect the facts and carry out the decisions.

// roleChanges describes how a new cluster state affects a running role.
type roleChanges struct {
	shardsMoved      bool  // the node owns a different set of the role's shards
	nextRunStarted   bool  // the pipeline's schedule has started another run
	rejection        error // set if the role runs on a fixed number of nodes, and other nodes have filled it
	undeliverable    bool  // the role has records that the new pipeline version cannot deliver
	programSwitchErr error // why the role cannot switch to a newly shipped program without a restart; nil if it need not restart
	settingsChanged  bool  // the role's settings have changed in a way that requires a restart
	hasSideEffects   bool  // the role, or one downstream, has `idempotent: false`
}

// roleAction is what the runner does with a running role. The string values are only labels.
type roleAction string

const (
	keepRunning        roleAction = "continues"
	stopRole           roleAction = "yields"
	restartQuietly     roleAction = "renews" // a routine restart
	restartWithWarning roleAction = "restarts"
	restartAfterDrain  roleAction = "drains"
)

// decideRoleAction returns what to do with a running role, and the cause with which to cancel it, if any.
func decideRoleAction(c roleChanges) (roleAction, error) {
	switch {
	case c.shardsMoved:
		return restartQuietly, shardhost.ErrMoved
	case c.nextRunStarted:
		return restartQuietly, errNextRun
	case c.undeliverable:
		return restartWithWarning, links.ErrUndeliverable
	case c.rejection != nil:
		return stopRole, c.rejection
	case c.programSwitchErr == nil && !c.settingsChanged:
		return keepRunning, nil
	case c.hasSideEffects:
		return restartAfterDrain, cmp.Or(c.programSwitchErr, errSettingsChanged)
	}
	return restartWithWarning, cmp.Or(c.programSwitchErr, errSettingsChanged)
}

// storageFacts is what a node knows about the state storage of a role that it has built.
type storageFacts struct {
	canShard  bool // the role can store its state in replicated shards
	canSpool  bool // the role can store its state in local spool files
	hasShards bool // the Raft log lists shards for the role
	hasSpool  bool // the Raft log says that the role started with spool files
}

// storageKind is where a role stores its state.
type storageKind string

const (
	// storageNotChosen means that there is nothing to choose: the role cannot use shards, or cannot use the kind of storage
	// with which it has started according to the Raft log.
	storageNotChosen storageKind = "no choice"
	storageSpool     storageKind = "spool"
	storageShards    storageKind = "shards" // the node offers to host shards, and the leader decides where they are placed
)

// These errors explain why a role with shards is not running.
var (
	errShardsUnplaced  = reasoncode.Errorf(reasoncode.AwaitingPlacement, "it waits for the leader to place its state")
	errStorageMismatch = errors.New("it was started with a different kind of state: start this node with the earlier file, or start over with --from-start")
)

// decideStorage returns where a role stores its state, and an error if the role cannot run at present.
func decideStorage(f storageFacts) (storageKind, error) {
	switch {
	case !f.canShard && !f.hasShards:
		return storageNotChosen, nil
	case !f.canShard, f.hasSpool && !f.canSpool:
		return storageNotChosen, errStorageMismatch
	case f.hasSpool:
		return storageSpool, nil
	case !f.hasShards:
		return storageShards, errShardsUnplaced
	}
	return storageShards, nil
}
