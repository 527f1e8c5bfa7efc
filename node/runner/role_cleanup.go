package runner

import (
	"fmt"
	"maps"

	"weir/consensus"
)

// cleanUpRemoved releases what the runner holds for removed pipelines and roles. Without it, every run on a cluster
// would add to the memory of its nodes, and to each of their reports.
//
// The first call cancels the roles of a removed pipeline, and a later call deletes them once they have exited.
func (rn *Runner) cleanUpRemoved(s *consensus.State) {
	for _, rr := range rn.allRoles() {
		if _, has := s.Pipeline(rr.key.Pipeline); !has && rr.ctx.Err() == nil {
			rn.Log.Info("role ends", "pipeline", rr.key.Pipeline, "role", rr.key.Role)
			rr.cancel(fmt.Errorf("pipeline %s was removed", rr.key.Pipeline))
			rn.checkpoints.dropPipeline(rr.key.Pipeline)
			// Answers is the store of both response caches and output journals. Its method Removed deletes this node's journal
			// entries for the pipeline, in the background.
			if rn.Answers != nil {
				rn.Answers.Removed(rr.key.Pipeline)
			}
		}
	}
	rn.mu.Lock()
	defer rn.mu.Unlock()
	for key, rr := range rn.roles {
		if _, has := s.Pipeline(key.Pipeline); has {
			continue
		}
		select {
		case <-rr.exited:
			delete(rn.roles, key)
			delete(rn.settings, key)
		default: // Keep it: the next role that uses the same tap or sink must wait for it to exit.
		}
	}
	// Forget this node's proposals to host shards of roles that can no longer have any here.
	rn.pruneOffersLocked(s)
	removed := func(key Key) bool {
		p, _ := s.Pipeline(key.Pipeline)
		// Whole returns the complete graph, including roles that were removed but are still draining.
		_, has := p.Whole().Role(key.Role)
		return !has
	}
	maps.DeleteFunc(rn.idleReasons, func(key Key, _ string) bool { return removed(key) })
	maps.DeleteFunc(rn.checkedVersions, func(key Key, _ uint64) bool { return removed(key) })
}
