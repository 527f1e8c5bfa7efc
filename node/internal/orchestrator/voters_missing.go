package orchestrator

import (
	"time"

	"weir/consensus/state"
	"weir/topology"
)

const (
	// failedPromotionsBeforeWarning allows for the failures that are normal while nodes start, stop or are first measured.
	failedPromotionsBeforeWarning = 3
	// missingVotersWarningInterval is how often the warning is repeated.
	missingVotersWarningInterval = time.Minute
)

// reportFailedPromotion logs why nodes have not become voters. If that keeps happening, it warns, because the cluster
// tolerates fewer failures than its operator expects.
func (o *Orchestrator) reportFailedPromotion(s *state.State, nodes []topology.NodeID, err error, now time.Time) {
	o.failedPromotions++
	if o.failedPromotions < failedPromotionsBeforeWarning || now.Sub(o.warnedOfVotersAt) < missingVotersWarningInterval {
		o.cfg.Log.Info("voters not added, trying again", "nodes", nodes, "err", err)
		return
	}
	o.warnedOfVotersAt = now
	o.cfg.Log.Warn("the cluster cannot add the voters that it needs: check the disks and the network of these nodes",
		"nodes", nodes, "why", err, "voters", s.Voters, "wanted", o.cfg.Voters)
}
