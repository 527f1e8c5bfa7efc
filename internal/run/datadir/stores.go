package datadir

// This file notices that the state of a role is gone while the positions of the taps are still there. Its node would wait for a copy.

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

// storesFile lists the nodes that had a store of shards at the end of the last run, one on each line.
const storesFile = "weir-stores"

// RecordShardStores is called when the nodes of a run have ended.
func (d *Dir) RecordShardStores() {
	if d.Path == "" {
		return
	}
	if nodes := slices.DeleteFunc(d.NodeIDs(), d.lacksStore); len(nodes) > 0 {
		// Without the list, the next run only finds the loss later.
		_ = atomicfile.Replace(filepath.Join(d.Path, storesFile), []byte(strings.Join(nodes, "\n")), false)
	}
}

func (d *Dir) lacksStore(node string) bool {
	return len(glob.FindIn(filepath.Join(d.Path, node, "state"), "*")) == 0
}

// CheckShardStores refuses a run in which a role has lost its store on all of its nodes.
func (d *Dir) CheckShardStores(nodes []plan.LocalNode) error {
	text, err := os.ReadFile(filepath.Join(d.Path, storesFile))
	if d.Path == "" || err != nil || len(d.NodeIDs()) == 0 { // Without nodes, the positions are gone too.
		return nil
	}
	had := strings.Fields(string(text))
	for _, role := range d.plan.DeclaredRoles() {
		var own []string
		for _, n := range nodes {
			if (n.Role == role || n.ID == RunNodeID) && slices.Contains(had, n.ID) {
				own = append(own, n.ID)
			}
		}
		hasOne := slices.ContainsFunc(own, func(node string) bool { return !d.lacksStore(node) })
		if d.plan.Storage(d.plan.StateOwner(role)) == plan.StorageShards && len(own) > 0 && !hasOne {
			return exitcode.Errorf(exitcode.Config, "the run in %s cannot go on: the state of role %s in %s is gone, while the taps would continue: "+
				"put it back, or start over with --from-start", d.Path, role, filepath.Join(d.Path, own[0], "state"))
		}
	}
	return nil
}
