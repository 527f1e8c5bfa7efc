package orchestrator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/failure/health"
	"weir/topology"
)

// Leader placement keeps the Raft leadership away from nodes that the flow of records depends on. If such a node failed
// while it was the leader, the flow and the control plane would stop together.
//
// Once the set of voters needs no other change:
//
//  1. The leader transfers the leadership to a voter whose failure has a lower lossImpact than its own.
//  2. If every voter is the only node of some role, no transfer would help. The leader then first promotes a node with
//     a lower impact. That makes one voter too many, so the regular voter selection (chooseVoters) removes an old one.
//
// The impact depends only on the roster and the pipelines in the log, so all leaders agree on it. Each step lowers the
// leader's impact, and a tie changes nothing. Placement therefore terminates, and its result is stable until the roster
// or a pipeline changes.

const (
	// minPlacementBackoff and maxPlacementBackoff bound the exponential backoff between two placement attempts of one
	// node. A voter that keeps losing the leadership, for example on a bad link, therefore causes few elections.
	minPlacementBackoff = time.Second
	maxPlacementBackoff = 10 * time.Minute
	// placementResetDelay is how long a node must have made no placement attempt, once its backoff has expired, before
	// the backoff is reset to its minimum.
	placementResetDelay = time.Minute
	// stepDownExclusionPeriod is how long a leader that stepped down because of a slow disk or a stall is not given the
	// leadership again.
	stepDownExclusionPeriod = 10 * time.Minute
	// maxNewVoterCandidates is the most nodes that one placement attempt considers as a new voter. Each candidate costs a
	// voter selection over the entire roster.
	maxNewVoterCandidates = 8
)

// lossImpact ranks how badly the failure of a node disrupts the flow of records. Lower is better.
type lossImpact int

const (
	// impactNone means that senders immediately redeliver the node's records to other nodes.
	impactNone lossImpact = iota
	// impactDelaysRecords means that some partitions, keys or shards wait until another node takes them over.
	impactDelaysRecords
	// impactStopsPartitions means that the node has local input, which no other node can read.
	impactStopsPartitions
	// impactStopsRole means that the node is the only node of a role.
	impactStopsRole
	// impactNotInRoster is for a node that has left the roster. It makes that node the worst choice.
	impactNotInRoster
)

// lossImpactOf returns the worst impact that the failure of a node has on any pipeline.
func lossImpactOf(s *state.State, id topology.NodeID) lossImpact {
	node, admitted := s.Node(id)
	if !admitted {
		return impactNotInRoster
	}
	impact := impactNone
	for _, p := range s.Pipelines {
		if p.Failed != nil || p.Removed || hasFinished(p) {
			continue
		}
		for _, r := range p.Roles {
			if r.Put || !p.ServedBy(node, r.Name) { // No node serves a role that is fed by `weir put`.
				continue
			}
			isPeer := func(n topology.Node) bool { return n.ID != id && p.ServedBy(n, r.Name) }
			isKeyedInput := func(k topology.EdgeKey) bool { return k.To == r.Name }
			switch {
			case !slices.ContainsFunc(s.Roster, isPeer):
				return impactStopsRole
			case r.Kind == topology.KindTap && !r.Shared && r.Jobs == nil: // Without Shared, each node reads its own local input.
				impact = max(impact, impactStopsPartitions)
			// The role reads partitions (a tap or a whole-input role), assembles records, or receives a keyed edge.
			case r.Kind.IsSource(), r.Assembly != "", slices.ContainsFunc(p.Keys, isKeyedInput):
				impact = max(impact, impactDelaysRecords)
			}
		}
	}
	return impact
}

// hasFinished reports whether a pipeline has read all its input and will not run again, so that no records depend on
// its nodes. The log shows the end of input only by marking the claim of a partition as done. A tap that cannot reread
// its input has no claims, so a pipeline with such a tap never counts as finished.
func hasFinished(p state.Pipeline) bool {
	lacksClaims := func(r topology.Role) bool { return r.Kind.IsSource() && len(p.Partitions(r.Name)) == 0 }
	isOpen := func(c state.Claim) bool { return !c.Done }
	// Schedule.Reads reports whether a cron schedule starts further runs of the pipeline.
	return len(p.Claims) > 0 && !p.Schedule.Reads() && !slices.ContainsFunc(p.Claims, isOpen) && !slices.ContainsFunc(p.Roles, lacksClaims)
}

// betterLeaders returns the voters that would be better leaders than self, best first. If every voter is the only node
// of some role, it instead returns the non-voters that would be. Both lists contain only available nodes.
func betterLeaders(s *state.State, self topology.NodeID, available func(topology.NodeID) bool) (voters, nonVoters []topology.NodeID) {
	own := lossImpactOf(s, self)
	if own == impactNone {
		return nil, nil
	}
	// A cluster with a single voter keeps it: making another node the voter would add a second point of failure.
	needsNewVoter := len(s.Voters) > 1 && !slices.ContainsFunc(s.Voters, func(id topology.NodeID) bool {
		return !available(id) || lossImpactOf(s, id) != impactStopsRole
	})
	var better []topology.NodeID
	impacts := make(map[topology.NodeID]lossImpact)
	hasDisk := make(map[topology.NodeID]bool)
	for _, n := range s.Roster {
		if (needsNewVoter || s.IsVoter(n.ID)) && available(n.ID) && !n.Ephemeral() {
			impacts[n.ID], hasDisk[n.ID] = lossImpactOf(s, n.ID), n.Disk
			if impacts[n.ID] < own {
				better = append(better, n.ID)
			}
		}
	}
	slices.SortStableFunc(better, func(a, b topology.NodeID) int {
		switch {
		case !needsNewVoter || hasDisk[a] == hasDisk[b]:
			return cmp.Compare(impacts[a], impacts[b])
		case hasDisk[a]:
			return -1
		}
		return 1
	})
	if needsNewVoter {
		return nil, better
	}
	return better, nil
}

// choosePlacementStep returns the next step of leader placement: a leadership transfer, or one additional voter. The
// change is empty if there is no better leader.
func (o *Orchestrator) choosePlacementStep(s *state.State, members map[topology.NodeID]memberInfo, now time.Time) consensus.Change {
	// storeLost has the nodes that have lost their stored Raft state.
	alive, _, storeLost, unresponsive := o.classifyNodes(s, members, now)
	available := func(id topology.NodeID) bool {
		return alive[id] && !unresponsive[id] && !steppedDownRecently(s, id, now)
	}
	voters, nonVoters := betterLeaders(s, o.cfg.Self, available)
	for _, id := range nonVoters[:min(len(nonVoters), maxNewVoterCandidates)] {
		// Adding the node makes one voter too many, so predict which one voter selection removes next. It removes the new
		// voter again if the quorum would otherwise tolerate the loss of fewer disks, zones or machines. Add the node only if
		// the selection instead removes another voter, or offers the node the leadership.
		withNewVoter := *s
		withNewVoter.Voters = append(slices.Clone(s.Voters), id)
		followUp := o.chooseVoters(&withNewVoter, alive, nil, storeLost, unresponsive, o.cfg.Voters)
		if followUp.Remove != "" && followUp.Remove != id || slices.Contains(followUp.Transfer, id) {
			return consensus.Change{Add: []topology.NodeID{id}}
		}
	}
	return consensus.Change{Transfer: voters}
}

// steppedDownRecently reports whether a node gave up the leadership because it performed badly, less than
// stepDownExclusionPeriod ago.
func steppedDownRecently(s *state.State, id topology.NodeID, now time.Time) bool {
	// s.Recent lists the latest elections, oldest first. An election has a Reason only if the previous leader stepped down
	// because it was unhealthy.
	for i := 1; i < len(s.Recent); i++ {
		next := s.Recent[i]
		if s.Recent[i-1].Leader == id && next.Reason != "" && now.Sub(time.UnixMilli(next.CommittedMS)) < stepDownExclusionPeriod {
			return true
		}
	}
	return false
}

// duePlacementStep returns the step of leader placement to take now, and schedules the next attempt. The step is empty
// during the backoff. It leaves out nodes that are draining, have a slow disk, or do not respond to a request for their
// status report.
func (o *Orchestrator) duePlacementStep(ctx context.Context, s *state.State, members map[topology.NodeID]memberInfo, now time.Time) consensus.Change {
	if now.Before(o.nextPlacementAt) {
		return consensus.Change{}
	}
	c := o.choosePlacementStep(s, members, now)
	targets := slices.Concat(c.Add, c.Transfer)
	if len(targets) == 0 {
		return c
	}
	reports := o.cfg.Reports(ctx, targets)
	isUnsuitable := func(id topology.NodeID) bool {
		r, responded := reports[id]
		return !responded || r.Draining || r.LogWrite >= health.SlowWriteThreshold // LogWrite is the latency of writes to the Raft log.
	}
	c.Add, c.Transfer = slices.DeleteFunc(c.Add, isUnsuitable), slices.DeleteFunc(c.Transfer, isUnsuitable)
	if now.Sub(o.nextPlacementAt) > placementResetDelay {
		o.placementBackoff.Reset()
	}
	delay := minPlacementBackoff
	if len(c.Transfer) > 0 || len(c.Add) > 0 {
		delay = o.placementBackoff.Next()
	}
	o.nextPlacementAt = now.Add(delay)
	return c
}
