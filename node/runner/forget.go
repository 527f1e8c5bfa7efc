package runner

import (
	"fmt"
	"maps"

	"weir/consensus"
)

// forget ends the roles of removed pipelines, and drops the reasons why removed roles did not run. A later call drops the roles
// themselves. Otherwise each run on a cluster would add to the memory of its nodes, and to each of their reports.
func (rn *Runner) forget(s *consensus.State) {
	for _, rr := range rn.all() {
		if _, has := s.Pipeline(rr.key.Pipeline); !has && rr.ctx.Err() == nil {
			rn.Log.Info("role ends", "pipeline", rr.key.Pipeline, "role", rr.key.Role)
			rr.cancel(fmt.Errorf("pipeline %s was removed", rr.key.Pipeline))
			rn.checkpoints.forget(rr.key.Pipeline)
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
		case <-rr.ended:
			delete(rn.roles, key)
			delete(rn.adopted, key)
		default: // The next role with the same tap or sink has to wait for it.
		}
	}
	rn.forgetOffersLocked(s)
	removed := func(key Key) bool {
		p, _ := s.Pipeline(key.Pipeline)
		_, has := p.Whole().Role(key.Role)
		return !has
	}
	maps.DeleteFunc(rn.idle, func(key Key, _ string) bool { return removed(key) })
	maps.DeleteFunc(rn.tried, func(key Key, _ uint64) bool { return removed(key) })
}
