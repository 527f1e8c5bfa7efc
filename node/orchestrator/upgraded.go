package orchestrator

import (
	"fmt"
	"slices"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/jobs"
	"weir/topology"
)

// AllKnow reports whether the cluster may take a version of the rules. Any node may ask. skipUnseen leaves out the nodes of the
// roster whose present start gossip has not seen, and the voters that it does not know.
func AllKnow(rules int, s *consensus.State, members []gossip.Member, skipUnseen bool) bool {
	seen := ours(members, s.LogID)
	for _, n := range s.Roster {
		if skipUnseen && seen[n.ID].node.Boot < n.Boot {
			seen[n.ID] = member{node: n, rules: rules}
		}
	}
	for _, id := range s.Voters { // One that was evicted is not in the roster.
		if _, known := seen[id]; skipUnseen && !known {
			seen[id] = member{rules: rules}
		}
	}
	return allKnow(rules, s, seen)
}

// NewFeature names a part of a pipeline that needs release 0.4.0, or returns "".
func NewFeature(p topology.Pipeline) string {
	switch {
	case p.Schedule.Cron != "":
		return "a schedule"
	case slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil && state.NeedsBacklog(*r.Jobs) }):
		return "room for more than 10,000 jobs or 4 MiB"
	}
	return ""
}

// CheckRelease refuses a pipeline with a NewFeature unless all nodes are known to have that. Any node may ask.
func CheckRelease(p topology.Pipeline, s *consensus.State, members []gossip.Member) error {
	feature := NewFeature(p)
	if feature == "" || s.Rules >= consensus.RulesQueue || AllKnow(consensus.RulesQueue, s, members, false) {
		return nil
	}
	return fmt.Errorf("pipeline %s has %s, which releases before 0.4.0 lack: upgrade all nodes first", p.Name, feature)
}

// rulesDue returns the version of the rules that the cluster should have. A pipeline of jobs needs RulesQueue. Its first job would raise
// them too, but by then a voter may be dead, and nobody may remember its release. Pipelines that crowd each other out need newer rules.
func rulesDue(s *consensus.State, members map[topology.NodeID]member) int {
	takesJobs := func(p consensus.Pipeline) bool { return jobs.HasJobTap(p.Pipeline) }
	switch {
	case s.NeedsReserves() && allKnow(consensus.NewestRules(), s, members):
		return consensus.NewestRules()
	case s.Rules < consensus.RulesQueue && slices.ContainsFunc(s.Pipelines, takesJobs) && allKnow(consensus.RulesQueue, s, members):
		return consensus.RulesQueue
	case s.Rules < consensus.RulesNow && allKnow(consensus.RulesNow, s, members):
		return consensus.RulesNow
	}
	return s.Rules
}
