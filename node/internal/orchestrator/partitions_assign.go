package orchestrator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

// defaultTakeoverDelay is how long the node that reads a partition, its holder, may be unreachable before the partition
// is reassigned to another node, unless the role sets `takeover`. A holder that is alive but cut off stops reading 6 s
// after its last contact with a leader, so it has stopped before another node starts.
const defaultTakeoverDelay = 10 * time.Second

// jobsTakeoverDelay replaces defaultTakeoverDelay for `tap: jobs`, where clients are waiting. It is safe even if the
// old holder is still reading: both nodes produce records with the same IDs, and downstream nodes reject those that
// were read under the older claim.
const jobsTakeoverDelay = time.Second

// assignPartitions distributes shared partitions over the nodes that can read them, much like a Kafka group
// coordinator. A shared partition is a part of a tap's input that any node of the tap's role can read. It is assigned
// through a claim in the log, which names the holder and acts as a fencing token.
func (o *Orchestrator) assignPartitions(ctx context.Context, members map[topology.NodeID]memberInfo, now time.Time) {
	// First deal with the partitions that were local to a node which has been declared lost. No other node can read them, so
	// they are retired, which means that their pipelines stop waiting for them.
	o.retirePartitions(ctx)
	s := o.cfg.ClusterLog.State()
	// A node is alive if gossip says so, or if it has recently responded to a direct ping from the orchestrator.
	alive := func(id topology.NodeID) bool {
		return id == o.cfg.Self || members[id].state == gossip.StateAlive || now.Sub(o.probedAliveAt[id]) < probeValidity
	}
	downSince := make(map[topology.NodeID]time.Time)
	for _, p := range s.Pipelines {
		for _, c := range p.Claims {
			if c.Shared && c.Holder != "" && !alive(c.Holder) {
				downSince[c.Holder] = cmp.Or(o.holderDownSince[c.Holder], now)
			}
		}
	}
	o.holderDownSince = downSince
	for _, p := range s.Pipelines {
		claims := planAssignments(s, p, alive, func(id topology.NodeID) time.Duration { return now.Sub(cmp.Or(downSince[id], now)) })
		if !o.proposeClaims(ctx, p.Name, claims) {
			return
		}
	}
}

// proposeClaims proposes claims in batches, and reports whether all of them were committed.
func (o *Orchestrator) proposeClaims(ctx context.Context, pipeline string, claims []state.Claim) bool {
	for batch := range slices.Chunk(claims, state.CheckpointsMax) { // The limit for checkpoints in one command applies to claims too.
		if err := o.cfg.ClusterLog.Propose(ctx, state.Claims(pipeline, batch...)); err != nil {
			o.cfg.Log.Info("partitions not assigned, trying again", "pipeline", pipeline, "err", err)
			return false
		}
		for _, c := range batch {
			o.cfg.Log.Info("partition assigned", "pipeline", pipeline, "partition", c.Partition, "peer", c.Holder)
		}
	}
	return true
}

// planAssignments returns the new claims for the shared partitions of p. A partition needs a new claim if it has no
// holder, or if its holder has left, has restarted, or has been down for too long. Other partitions move so that all
// live nodes of the role hold about the same number. The function is pure.
func planAssignments(s *state.State, p state.Pipeline, alive func(topology.NodeID) bool, downFor func(topology.NodeID) time.Duration) (
	claims []state.Claim,
) {
	if p.Failed != nil {
		return nil
	}
	for _, r := range p.Roles {
		var eligible []topology.Node
		for _, n := range s.Roster {
			if p.ServedBy(n, r.Name) && alive(n.ID) {
				eligible = append(eligible, n)
			}
		}
		if len(eligible) == 0 {
			continue
		}
		held := make(map[topology.NodeID][]state.Claim) // claims of the eligible nodes
		var renewed, unassigned []state.Claim
		for _, c := range p.Claims {
			if c.Role != r.Name || !c.Shared || c.Done {
				continue
			}
			switch i := slices.IndexFunc(eligible, func(n topology.Node) bool { return n.ID == c.Holder }); {
			case i >= 0 && eligible[i].Boot == c.Boot:
				held[c.Holder] = append(held[c.Holder], c)
			case i >= 0: // The holder has restarted. Renew the claim for its new boot number.
				c.Boot = eligible[i].Boot
				held[c.Holder] = append(held[c.Holder], c)
				renewed = append(renewed, c)
			case c.Holder == "" || s.HasLeft(c.Holder, c.Boot) || isClaimExpired(s, p, r, c, downFor):
				unassigned = append(unassigned, c)
			}
		}
		claims = append(claims, balancePartitions(eligible, held, renewed, unassigned)...)
	}
	return claims
}

// isClaimExpired reports whether a partition should stop waiting for its holder: the holder has restarted, no longer
// serves the role, or has been down for longer than the takeover delay.
func isClaimExpired(s *state.State, p state.Pipeline, r topology.Role, c state.Claim, downFor func(topology.NodeID) time.Duration) bool {
	if n, admitted := s.Node(c.Holder); admitted && (n.Boot > c.Boot || !p.ServedBy(n, r.Name)) {
		return true
	}
	delay := cmp.Or(r.Takeover, defaultTakeoverDelay)
	if r.Jobs != nil {
		delay = cmp.Or(r.Takeover, jobsTakeoverDelay)
	}
	return delay != topology.TakeoverNever && downFor(c.Holder) >= delay
}

// balancePartitions assigns each unassigned partition to the node that holds the fewest. It then moves partitions until
// the nodes' counts differ by at most one. claims has the claims that are already due to be proposed, and the result is
// that list with the new ones added. held is updated to match.
func balancePartitions(eligible []topology.Node, held map[topology.NodeID][]state.Claim, claims, unassigned []state.Claim) []state.Claim {
	byHeld := func(a, b topology.Node) int { return cmp.Compare(len(held[a.ID]), len(held[b.ID])) }
	for {
		least, most := slices.MinFunc(eligible, byHeld), slices.MaxFunc(eligible, byHeld)
		var c state.Claim
		switch from := held[most.ID]; {
		case len(unassigned) > 0:
			c, unassigned = unassigned[0], unassigned[1:]
		case len(from) >= len(held[least.ID])+2:
			c, held[most.ID] = from[len(from)-1], from[:len(from)-1]
			// The partition moves, so drop any claim that was about to be proposed for its present holder.
			claims = slices.DeleteFunc(claims, func(g state.Claim) bool { return g.Partition == c.Partition && g.Role == c.Role })
		default:
			return claims
		}
		c.Holder, c.Boot = least.ID, least.Boot
		claims = append(claims, c)
		held[least.ID] = append(held[least.ID], c)
	}
}
