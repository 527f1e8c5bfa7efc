package orchestrator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/health"
	"weir/topology"
)

// Leader placement keeps the leadership away from nodes that the flow of records depends on, so that one death does not stop both.
//
// Once the voters are as they should be:
//
//  1. The leader hands over to a voter whose death has a lower lossImpact than its own.
//  2. If every voter is the only node of some role, it first gives a vote to a node that is not. The choice of voters then removes another.
//
// The impact depends only on the roster and the pipelines in the log, so all leaders agree on it. Each step lowers the leader's impact,
// and a tie moves nothing. Placement therefore ends, and stays put until the roster or a pipeline changes.

const (
	// minPlacementPause and maxPlacementPause bound the doubling pause between two placement attempts of one node. A voter that keeps
	// losing the leadership, as on a bad link, therefore causes few elections.
	minPlacementPause = time.Second
	maxPlacementPause = 10 * time.Minute
	// placementPauseResetAfter is how long a node must have had nothing to place before its pause starts again from the minimum.
	placementPauseResetAfter = time.Minute
	// resignedLeaderExclusion is how long a leader that resigned, for a slow disk or a stall, does not get the leadership back.
	resignedLeaderExclusion = 10 * time.Minute
	// maxVoteCandidates is how many nodes one round considers for a vote. Each costs a choice of voters over the whole roster.
	maxVoteCandidates = 8
)

// lossImpact is what the death of a node does to the flow of records. Lower is better.
type lossImpact int

const (
	// impactNone means that senders redeliver the node's records to other nodes at once.
	impactNone lossImpact = iota
	// impactDelaysRecords means that some partitions, keys or shards wait until another node takes them over.
	impactDelaysRecords
	// impactStopsPartitions means that the node has local input, which no other node can read.
	impactStopsPartitions
	// impactStopsRole means that the node is the only one of a role.
	impactStopsRole
	// impactLeaving ranks a node that has left the roster below all others.
	impactLeaving
)

// lossImpactOf returns the worst impact that the death of a node has on any pipeline.
func lossImpactOf(s *consensus.State, id topology.NodeID) lossImpact {
	node, admitted := s.Node(id)
	if !admitted {
		return impactLeaving
	}
	impact := impactNone
	for _, p := range s.Pipelines {
		if p.Failed != nil || p.Removed {
			continue
		}
		for _, r := range p.Roles {
			if r.Put || !p.ServedBy(node, r.Name) {
				continue
			}
			isPeer := func(n topology.Node) bool { return n.ID != id && p.ServedBy(n, r.Name) }
			isKeyedInput := func(k topology.EdgeKey) bool { return k.To == r.Name }
			switch {
			case !slices.ContainsFunc(s.Roster, isPeer):
				return impactStopsRole
			case r.Kind == topology.KindTap && !r.Shared && r.Jobs == nil:
				impact = max(impact, impactStopsPartitions)
			case r.Kind.Reads(), r.Gather != "", slices.ContainsFunc(p.Keys, isKeyedInput):
				impact = max(impact, impactDelaysRecords)
			}
		}
	}
	return impact
}

// betterLeaders returns the voters that should lead instead of self, the best first. If every voter is the only node of some role, it
// returns the nodes that should get a vote instead. Both lists have only available nodes.
func betterLeaders(s *consensus.State, self topology.NodeID, available func(topology.NodeID) bool) (voters, nonVoters []topology.NodeID) {
	own := lossImpactOf(s, self)
	if own == impactNone {
		return nil, nil
	}
	// A single vote stays where it is: on another node it would be a second point of failure.
	movesVote := len(s.Voters) > 1 && !slices.ContainsFunc(s.Voters, func(id topology.NodeID) bool {
		return !available(id) || lossImpactOf(s, id) != impactStopsRole
	})
	var better []topology.NodeID
	impacts := make(map[topology.NodeID]lossImpact)
	hasDisk := make(map[topology.NodeID]bool)
	for _, n := range s.Roster {
		if (movesVote || s.Votes(n.ID)) && available(n.ID) && !n.Ephemeral() {
			impacts[n.ID], hasDisk[n.ID] = lossImpactOf(s, n.ID), n.Disk
			if impacts[n.ID] < own {
				better = append(better, n.ID)
			}
		}
	}
	slices.SortStableFunc(better, func(a, b topology.NodeID) int {
		switch {
		case !movesVote || hasDisk[a] == hasDisk[b]:
			return cmp.Compare(impacts[a], impacts[b])
		case hasDisk[a]:
			return -1
		}
		return 1
	})
	if movesVote {
		return nil, better
	}
	return better, nil
}

// nextPlacement returns the next step of leader placement, which is a transfer or one more voter. It is empty if the leader is well placed.
func (o *Orchestrator) nextPlacement(s *consensus.State, members map[topology.NodeID]memberInfo, now time.Time) consensus.Change {
	alive, _, lost, silent := o.classifyNodes(s, members, now)
	available := func(id topology.NodeID) bool { return alive[id] && !silent[id] && !resignedRecently(s, id, now) }
	voters, nonVoters := betterLeaders(s, o.cfg.Self, available)
	for _, id := range nonVoters[:min(len(nonVoters), maxVoteCandidates)] {
		if members[id].featureVersion <= consensus.RulesQueue {
			continue // A leader of 0.4.0 moves votes by other criteria, and could move this one back.
		}
		// The choice of voters takes the vote away again if the quorum would survive the loss of fewer disks, zones or machines.
		enlarged := *s
		enlarged.Voters = append(slices.Clone(s.Voters), id)
		next := o.chooseVoters(&enlarged, alive, nil, lost, silent, o.cfg.Voters)
		if next.Remove != "" && next.Remove != id || slices.Contains(next.Transfer, id) {
			return consensus.Change{Add: []topology.NodeID{id}}
		}
	}
	return consensus.Change{Transfer: voters}
}

// resignedRecently reports whether a node has handed the leadership over within resignedLeaderExclusion because it worked badly.
func resignedRecently(s *consensus.State, id topology.NodeID, now time.Time) bool {
	for i := 1; i < len(s.Recent); i++ {
		next := s.Recent[i]
		if s.Recent[i-1].Leader == id && next.Reason != "" && now.Sub(time.UnixMilli(next.CommittedMS)) < resignedLeaderExclusion {
			return true
		}
	}
	return false
}

// placeLeader returns the step of leader placement that is due now, without nodes that drain or have a slow disk.
func (o *Orchestrator) placeLeader(ctx context.Context, s *consensus.State, members map[topology.NodeID]memberInfo, now time.Time) consensus.Change {
	if now.Before(o.nextPlacementAt) {
		return consensus.Change{}
	}
	c := o.nextPlacement(s, members, now)
	targets := slices.Concat(c.Add, c.Transfer)
	if len(targets) == 0 {
		return c
	}
	reports := o.cfg.Reports(ctx, targets)
	unfit := func(id topology.NodeID) bool {
		r, answered := reports[id]
		return !answered || r.Draining || r.LogWrite >= health.SlowWriteThreshold
	}
	c.Add, c.Transfer = slices.DeleteFunc(c.Add, unfit), slices.DeleteFunc(c.Transfer, unfit)
	if now.Sub(o.nextPlacementAt) > placementPauseResetAfter {
		o.placementPause.Reset()
	}
	pause := minPlacementPause
	if len(c.Transfer) > 0 || len(c.Add) > 0 {
		pause = o.placementPause.Next()
	}
	o.nextPlacementAt = now.Add(pause)
	return c
}
