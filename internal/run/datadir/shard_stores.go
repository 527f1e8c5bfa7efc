package datadir

// This file detects that the state of a stateful role was deleted while the tap positions still exist. The role's node
// would otherwise wait for a replica of its shards. Each run records which nodes had a shard store, and the next run
// checks that the stores are still there.

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/exitcode"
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
		// An error is ignored, because without the list the next run merely detects a loss later. false skips the fsync.
		_ = atomicfile.Replace(filepath.Join(d.Path, storesFile), []byte(strings.Join(nodes, "\n")), false)
	}
}

func (d *Dir) isStoreMissing(node string) bool {
	return len(glob.FindIn(filepath.Join(d.Path, node, "state"), "*")) == 0
}

// CheckShardStores returns an error if a role has lost its shard store on all of its nodes.
func (d *Dir) CheckShardStores(nodes []plan.LocalNode) error {
	text, err := os.ReadFile(filepath.Join(d.Path, storesFile))
	if d.Path == "" || err != nil || len(d.NodeIDs()) == 0 { // Without node directories, the positions are gone too.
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
		// StateOwner is the role itself, or for an aggregate the generated second role that holds its state.
		if d.plan.Storage(d.plan.StateOwner(role)) == plan.StorageShards && len(roleNodes) > 0 && !hasStore {
			return exitcode.Errorf(exitcode.Config, "the run in %s cannot go on: the state of role %s in %s is gone, while the taps would continue: "+
				"put it back, or start over with --from-start", d.Path, role, filepath.Join(d.Path, roleNodes[0], "state"))
		}
	}
	return nil
}
