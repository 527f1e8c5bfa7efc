package runner

import (
	"fmt"
	"maps"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/roleconfig"
)

// cleanUpRemoved releases what the runner holds for removed pipelines and roles. Without it, every pipeline that has ever
// run on a cluster would add to the memory of its nodes, and to the status reports that they send.
//
// The first call cancels the roles of a removed pipeline, and a later call deletes them once they have exited.
func (rn *Runner) cleanUpRemoved(s *state.State) {
	for _, role := range rn.allRoles() {
		if _, has := s.Pipeline(role.key.Pipeline); !has && role.ctx.Err() == nil {
			rn.Log.Info("role ends", "pipeline", role.key.Pipeline, "role", role.key.Role)
			role.cancel(fmt.Errorf("pipeline %s was removed", role.key.Pipeline))
			rn.checkpoints.DropPipeline(role.key.Pipeline)
			// Notify the store of output journals that the pipeline was removed, so that it deletes this node's journal entries for
			// the pipeline, in the background.
			rn.ResponseCache.Removed(role.key.Pipeline)
		}
	}
	rn.mu.Lock()
	defer rn.mu.Unlock()
	for key, role := range rn.roles {
		// A role that is still running stays in rn.roles, where a new role with the same tap or sink finds it and waits for it
		// to exit.
		if _, has := s.Pipeline(key.Pipeline); !has && wait.Poll(role.exited) {
			delete(rn.roles, key)
			delete(rn.settings, key)
		}
	}
	// A node offers to store the shards of the roles that it serves. Forget the offers that no longer apply, such as those
	// for removed roles.
	rn.pruneOffersLocked(s)
	removed := func(key roleconfig.Key) bool {
		p, _ := s.Pipeline(key.Pipeline)
		_, has := p.WithDraining().Role(key.Role)
		return !has
	}
	maps.DeleteFunc(rn.idleReasons, func(key roleconfig.Key, _ error) bool { return removed(key) })
	// checkedVersions holds, for each role, the last version of its pipeline in which this node could build it.
	maps.DeleteFunc(rn.checkedVersions, func(key roleconfig.Key, _ uint64) bool { return removed(key) })
}
