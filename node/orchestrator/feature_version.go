package orchestrator

import (
	"context"
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/jobs"
	"weir/topology"
)

// AllKnow reports whether all nodes support a feature version, so that the cluster may switch to it. It may be called
// on any node. The feature version, State.Rules, determines which commands the log may contain. Once it is raised,
// older releases can no longer take part.
//
// Each node announces by gossip which version it supports. Gossip may not have seen a voter at all, or only an earlier
// incarnation of a node of the roster. Such an unseen node makes AllKnow return false, unless skipUnseen is set.
func AllKnow(version int, s *state.State, members []gossip.Member, skipUnseen bool) bool {
	seen := clusterMembers(members, s.LogID) // by ID, without the nodes that belong to another Raft log
	for _, n := range s.Roster {
		if skipUnseen && seen[n.ID].node.Boot < n.Boot {
			seen[n.ID] = memberInfo{node: n, featureVersion: version}
		}
	}
	for _, id := range s.Voters { // An evicted voter is not in the roster.
		if _, known := seen[id]; skipUnseen && !known {
			seen[id] = memberInfo{featureVersion: version}
		}
	}
	return allSupport(version, s, seen)
}

// NewFeature checks whether p uses a feature that is new in release 0.4.0. It returns the feature's description for an
// error message, or "" if p uses none.
func NewFeature(p topology.Pipeline) string {
	switch {
	case p.Schedule.Cron != "":
		return "a schedule"
	case slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil && state.NeedsBacklog(*r.Jobs) }):
		return "capacity for more than 10,000 jobs or 4 MiB"
	}
	return ""
}

// CheckRelease rejects a pipeline that uses a feature of release 0.4.0, unless all nodes are known to support it. It may
// be called on any node.
func CheckRelease(p topology.Pipeline, s *state.State, members []gossip.Member) error {
	feature := NewFeature(p)
	// RulesQueue is the feature version of release 0.4.0, which adds job backlogs and schedules.
	if feature == "" || s.Rules >= state.RulesQueue || AllKnow(state.RulesQueue, s, members, false) {
		return nil
	}
	return fmt.Errorf("pipeline %s has %s, which releases before 0.4.0 lack: upgrade all nodes first", p.Name, feature)
}

// targetFeatureVersion returns the feature version that the cluster should have.
//
// A pipeline that accepts jobs needs RulesQueue, so the version is raised as soon as the pipeline exists. Waiting for
// its first job could be too late. A voter may have died by then, and once gossip has forgotten it, no node can tell
// whether it supports the version.
//
// The State has limited space for jobs. If the jobs of one pipeline use up the space that others need, NeedsReserves is
// true. The cluster then needs RulesCache, which reserves space for each pipeline.
func targetFeatureVersion(s *state.State, members map[topology.NodeID]memberInfo) int {
	takesJobs := func(p state.Pipeline) bool { return jobs.HasJobTap(p.Pipeline) }
	switch {
	case s.Rules < state.RulesHistoryPatches && s.HasLargeHistories() && allSupport(state.RulesHistoryPatches, s, members):
		return state.RulesHistoryPatches
	case s.NeedsReserves() && allSupport(state.RulesCache, s, members):
		return state.RulesCache
	case s.Rules < state.RulesQueue && slices.ContainsFunc(s.Pipelines, takesJobs) && allSupport(state.RulesQueue, s, members):
		return state.RulesQueue
	// RulesNow is the baseline version, which a cluster adopts as soon as all nodes support it.
	case s.Rules < state.RulesNow && allSupport(state.RulesNow, s, members):
		return state.RulesNow
	}
	return s.Rules
}

// raiseFeatureVersion raises the cluster's feature version when a newer one is due and all nodes support it.
func (o *Orchestrator) raiseFeatureVersion(ctx context.Context, members map[topology.NodeID]memberInfo) {
	s := o.cfg.Ledger.State() // Ledger is the Raft log.
	version := targetFeatureVersion(s, members)
	if version == s.Rules {
		return
	}
	if err := o.cfg.Ledger.Propose(ctx, state.Raise(version)); err != nil {
		o.cfg.Log.Info("feature version not raised, trying again", "err", err)
		return
	}
	o.cfg.Log.Info("all nodes are upgraded: older releases cannot join from now on", "rules", version)
}

// allSupport reports whether the nodes in the roster, the voters and all live members support a feature version. A
// voter counts even while it is down, because the cluster may need its vote.
func allSupport(version int, s *state.State, members map[topology.NodeID]memberInfo) bool {
	for _, m := range members {
		if m.state == gossip.StateAlive && m.featureVersion < version {
			return false
		}
	}
	return !slices.ContainsFunc(slices.Concat(nodeIDs(s.Roster), s.Voters), func(id topology.NodeID) bool {
		inRoster, _ := s.Node(id)
		return members[id].featureVersion < version || members[id].node.Boot < inRoster.Boot
	})
}
