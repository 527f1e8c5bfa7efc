package datadir

// This file detects that someone has deleted the state of a stateful role, but not the positions of the taps. That state
// is in a shard store, the directory in which a node keeps its shards. Without this check, the role's node would assume
// that another node has a replica, and wait for it. Each run records which nodes had a shard store, and the next run
// checks that the stores are still there.

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/plan"
)

// storesFile lists the nodes that had a shard store at the end of the last run, one per line.
const storesFile = "weir-stores"

// RecordShardStores writes storesFile. Call it after the nodes of a run have stopped.
func (d *Dir) RecordShardStores() {
	if d.Path == "" {
		return
	}
	if nodes := slices.DeleteFunc(d.NodeIDs(), d.isStoreMissing); len(nodes) > 0 {
		// The argument false skips the fsync, and an error is ignored. The list is not essential: without it, the next run merely
		// takes longer to detect a deleted store.
		_ = atomicfile.Replace(filepath.Join(d.Path, storesFile), []byte(strings.Join(nodes, "\n")), false)
	}
}

func (d *Dir) isStoreMissing(node string) bool {
	return len(glob.FindIn(filepath.Join(d.Path, node, "state"), "*")) == 0
}

// CheckShardStores returns an error if a role has lost its shard store on all of its nodes.
func (d *Dir) CheckShardStores(nodes []plan.LocalNode) error {
	text, err := os.ReadFile(filepath.Join(d.Path, storesFile))
	// If all node directories were deleted, the positions are gone too, and the run can safely start from the beginning.
	if d.Path == "" || err != nil || len(d.NodeIDs()) == 0 {
		return nil
	}
	hadStore := strings.Fields(string(text))
	for _, role := range d.plan.DeclaredRoles() {
		var roleNodes []string
		for _, n := range nodes {
			// RunNodeID is the single node of `weir run`, which serves all roles.
			if (n.Role == role || n.ID == RunNodeID) && slices.Contains(hadStore, n.ID) {
				roleNodes = append(roleNodes, n.ID)
			}
		}
		hasStore := slices.ContainsFunc(roleNodes, func(node string) bool { return !d.isStoreMissing(node) })
		// StateOwner returns the role that holds this role's state. That is the role itself, except for an aggregate, for which
		// the plan adds a second role.
		if d.plan.Storage(d.plan.StateOwner(role)) == plan.StorageShards && len(roleNodes) > 0 && !hasStore {
			return d.CannotResumeError(fmt.Sprintf("the state of role %s in %s is gone, while the taps would continue: "+
				"put it back, or start over with --from-start", role, filepath.Join(d.Path, roleNodes[0], "state")), true)
		}
	}
	return nil
}
