package orchestrator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/topology"
)

// takeoverDefault is how long a shared partition waits for its holder if the role sets no takeover. A living node stops reading
// 6 s after it last heard of a leader.
const takeoverDefault = 10 * time.Second

// takeoverJobs is the same for a tap: jobs. Somebody waits for these. If the holder lives after all, the records of both have the same IDs, and
// those of the older claim are refused.
const takeoverJobs = time.Second

// assign gives shared partitions to nodes that can read them, and retires those that no node can.
func (o *Orchestrator) assign(ctx context.Context, members map[topology.NodeID]member, now time.Time) {
	o.retire(ctx, members)
	s := o.cfg.Ledger.State()
	alive := func(id topology.NodeID) bool {
		return id == o.cfg.Self || members[id].state == gossip.StateAlive || now.Sub(o.answered[id]) < probeAgain
	}
	away := make(map[topology.NodeID]time.Time)
	for _, p := range s.Pipelines {
		for _, c := range p.Claims {
			if c.Shared && c.Holder != "" && !alive(c.Holder) {
				away[c.Holder] = cmp.Or(o.away[c.Holder], now)
			}
		}
	}
	o.away = away
	for _, p := range s.Pipelines {
		cs := toAssign(s, p, alive, func(id topology.NodeID) time.Duration { return now.Sub(cmp.Or(away[id], now)) })
		if !o.claim(ctx, p.Name, cs) {
			return
		}
	}
}

// claim proposes claims, and reports whether the log has taken them.
func (o *Orchestrator) claim(ctx context.Context, pipeline string, claims []consensus.Claim) bool {
	for batch := range slices.Chunk(claims, consensus.CheckpointsMax) {
		if err := o.cfg.Ledger.Propose(ctx, consensus.Claims(pipeline, batch...)); err != nil {
			o.cfg.Log.Info("partitions not assigned, trying again", "pipeline", pipeline, "err", err)
			return false
		}
		for _, c := range batch {
			o.cfg.Log.Info("partition assigned", "pipeline", pipeline, "partition", c.Partition, "peer", c.Holder)
		}
	}
	return true
}

// toAssign returns new claims for the shared partitions of p that need one. These have no holder, or one that left, started again
// or has been away for too long. Others move so that all living nodes of the role have about the same number.
func toAssign(s *consensus.State, p consensus.Pipeline, alive func(topology.NodeID) bool, away func(topology.NodeID) time.Duration) (
	give []consensus.Claim,
) {
	if p.Failed != nil {
		return nil
	}
	for _, r := range p.Roles {
		var able []topology.Node
		for _, n := range s.Roster {
			if p.ServedBy(n, r.Name) && alive(n.ID) {
				able = append(able, n)
			}
		}
		if len(able) == 0 {
			continue
		}
		held := make(map[topology.NodeID][]consensus.Claim) // by the able nodes
		var restarted, free []consensus.Claim
		for _, c := range p.Claims {
			if c.Role != r.Name || !c.Shared || c.Done {
				continue
			}
			switch i := slices.IndexFunc(able, func(n topology.Node) bool { return n.ID == c.Holder }); {
			case i >= 0 && able[i].Boot == c.Boot:
				held[c.Holder] = append(held[c.Holder], c)
			case i >= 0:
				c.Boot = able[i].Boot
				held[c.Holder] = append(held[c.Holder], c)
				restarted = append(restarted, c)
			case c.Holder == "" || s.HasLeft(c.Holder, c.Boot) || expired(s, p, r, c, away):
				free = append(free, c)
			}
		}
		give = append(give, spread(able, held, restarted, free)...)
	}
	return give
}

// expired reports whether a partition no longer waits for its holder. The holder does not answer, or no longer serves the role.
func expired(s *consensus.State, p consensus.Pipeline, r topology.Role, c consensus.Claim, away func(topology.NodeID) time.Duration) bool {
	if n, admitted := s.Node(c.Holder); admitted && (n.Boot > c.Boot || !p.ServedBy(n, r.Name)) {
		return true
	}
	wait := cmp.Or(r.Takeover, takeoverDefault)
	if r.Jobs != nil {
		wait = cmp.Or(r.Takeover, takeoverJobs)
	}
	return wait != topology.TakeoverNever && away(c.Holder) >= wait
}

// spread gives each free partition to the node that holds the fewest. Then it moves partitions until no node holds two more than
// another. It adds the new claims to give, and changes held.
func spread(able []topology.Node, held map[topology.NodeID][]consensus.Claim, give, free []consensus.Claim) []consensus.Claim {
	byHeld := func(a, b topology.Node) int { return cmp.Compare(len(held[a.ID]), len(held[b.ID])) }
	for {
		least, most := slices.MinFunc(able, byHeld), slices.MaxFunc(able, byHeld)
		var c consensus.Claim
		switch from := held[most.ID]; {
		case len(free) > 0:
			c, free = free[0], free[1:]
		case len(from) >= len(held[least.ID])+2:
			c, held[most.ID] = from[len(from)-1], from[:len(from)-1]
			give = slices.DeleteFunc(give, func(g consensus.Claim) bool { return g.Partition == c.Partition && g.Role == c.Role })
		default:
			return give
		}
		c.Holder, c.Boot = least.ID, least.Boot
		give = append(give, c)
		held[least.ID] = append(held[least.ID], c)
	}
}
