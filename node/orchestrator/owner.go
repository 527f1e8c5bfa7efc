package orchestrator

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/idlereason"
	"weir/topology"
)

// Pipelines that a command runs: see topology.Pipeline.Owner.

const (
	// ownerGrace is how long an owner may be out of the roster before its pipeline is removed. Each new leader waits in full.
	ownerGrace = 10 * time.Second
	// unfitGrace is how long no node may be able to start a role before the run fails. More nodes may be about to join.
	unfitGrace = 3 * time.Second
	// exitUnfit is the exit code of such a run: that of a program which cannot be run (EX_CONFIG).
	exitUnfit = 78
)

// watchOwners removes the pipelines whose owners are gone, and fails those that cannot start.
func (o *Orchestrator) watchOwners(ctx context.Context, members map[topology.NodeID]member, now time.Time) {
	s, before := o.cfg.Ledger.State(), o.troubled
	o.troubled = make(map[trouble]time.Time)
	lasts := func(t trouble) time.Duration {
		o.troubled[t] = cmp.Or(before[t], now)
		return now.Sub(o.troubled[t])
	}
	for _, p := range s.Pipelines {
		if p.Owner == "" {
			continue
		}
		if _, there := s.Node(p.Owner); there {
			if reason := o.unstartable(ctx, s, p); reason != "" && lasts(trouble{p.Created, true}) >= unfitGrace {
				_ = o.cfg.Ledger.Propose(ctx, consensus.Fail(p.Name, reason, exitUnfit)) // the next round tries again
			}
			continue
		}
		// An owner that drains is out of the roster, and still at work.
		m, known := members[p.Owner]
		gone := !known || m.state != gossip.StateAlive
		if gone && (m.state == gossip.StateLeft || s.HasLeft(p.Owner, m.node.Boot) || lasts(trouble{p.Created, false}) >= ownerGrace) {
			o.disown(ctx, p, m)
		}
	}
}

// trouble names what a pipeline has to bear for a while: a role that cannot start, or an owner that is away.
type trouble struct {
	created uint64
	unfit   bool
}

// disown removes a pipeline, and has the cluster forget its owner if that has died.
func (o *Orchestrator) disown(ctx context.Context, p consensus.Pipeline, owner member) {
	var err error
	if owner.state != gossip.StateLeft {
		err = o.cfg.Ledger.Propose(ctx, consensus.GiveUp(p.Owner, owner.node.Boot))
	}
	end := consensus.Remove(p.Name, p.Version)
	if p.Removed { // It waits for records in flight, whose sinks are gone with the owner.
		end = consensus.Settle(p.Name, p.Version)
	}
	if err == nil {
		err = o.cfg.Ledger.Propose(ctx, end)
	}
	if err != nil {
		o.cfg.Log.Info("pipeline of a caller that is gone not removed, trying again", "pipeline", p.Name, "err", err)
		return
	}
	o.cfg.Log.Info("pipeline removed, since its caller is gone", "pipeline", p.Name, "peer", p.Owner)
}

// unstartable returns why all nodes that a role is shipped to cannot start it; "": there is no such role.
func (o *Orchestrator) unstartable(ctx context.Context, s *consensus.State, p consensus.Pipeline) string {
	for _, r := range p.Roles {
		if r.Spec == "" || p.Failed != nil {
			continue
		}
		var ids []topology.NodeID
		fit := len(p.Partitions(r.Name)) > 0 || len(p.ShardsOf(r.Name)) > 0
		for _, n := range s.Roster {
			if slices.Contains(n.Tags, topology.TagExec) && r.Lacks(n) == "" {
				ids = append(ids, n.ID)
				fit = fit || r.Kind != topology.KindWhole && p.ServedBy(n, r.Name)
			}
		}
		if fit || len(ids) == 0 {
			continue
		}
		reports := o.cfg.Reports(ctx, ids)
		why := func(id topology.NodeID) string { return reports[id].Idle[p.Name+"/"+r.Name] }
		if !slices.ContainsFunc(ids, func(id topology.NodeID) bool { return !idlereason.IsPermanent(why(id)) }) {
			return fmt.Sprintf("no node can start role %s: on %s: %s", r.Name, ids[0], why(ids[0]))
		}
	}
	return ""
}

// owns reports whether a node is that of a command, which it is also before and after its pipeline. It gets no vote, since it will soon be
// gone.
func owns(s *consensus.State, id topology.NodeID) bool {
	n, _ := s.Node(id)
	return slices.Contains(n.Tags, topology.TagCaller) || slices.ContainsFunc(s.Pipelines, func(p consensus.Pipeline) bool { return p.Owner == id })
}
