package orchestrator

import (
	"context"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/formatversion"
)

// targetFeatureVersion returns the feature version that the cluster should have. Most features raise the version with
// their first command. These two have no such command, and change how the State is limited and stored.
func targetFeatureVersion(s *state.State, allHave func(gossip.Capability) bool) int {
	switch {
	case s.FeatureVersion < formatversion.HistoryPatches && s.HasLargeHistories() && allHave(gossip.HistoryPatches):
		return formatversion.HistoryPatches
	case s.NeedsReserves(): // The jobs of one pipeline use up the space that others need.
		return formatversion.JobReserves
	}
	return s.FeatureVersion
}

// raiseFeatureVersion raises the cluster's feature version when a newer one is due.
func (o *Orchestrator) raiseFeatureVersion(ctx context.Context) {
	s := o.cfg.ClusterLog.State()
	if version := targetFeatureVersion(s, o.cfg.Members.AllHave); version != s.FeatureVersion {
		if err := o.cfg.ClusterLog.Propose(ctx, state.RaiseFeatureVersion(version)); err != nil {
			o.cfg.Log.Info("feature version not raised, trying again", "err", err)
		}
	}
}
