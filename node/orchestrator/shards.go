package orchestrator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/topology"
)

const (
	// placeWait is how long new shards wait for all the nodes that their role expects. Later nodes get their share by a move.
	placeWait = 3 * time.Second
	// offerWait is how long a node that has restarted keeps its replicas without saying that it can run their role.
	offerWait = 5 * time.Second
)

// awaited names an offer that the leader waits for.
type awaited struct {
	born uint64          // This is the role's consensus.Shard.Born.
	node topology.NodeID // "" stands for all the nodes that the role expects.
}

// regroup takes each shard one step towards the nodes that shall have it.
func (o *Orchestrator) regroup(ctx context.Context, now time.Time) {
	before := o.awaited
	o.awaited = make(map[awaited]time.Time)
	waited := func(a awaited) time.Duration {
		o.awaited[a] = cmp.Or(before[a], now)
		return now.Sub(o.awaited[a]) - o.cfg.Slack()
	}
	answers := o.prober(ctx)
	for _, p := range o.cfg.Ledger.State().Sharded() {
		for _, first := range p.Shards {
			if first.Number > 0 {
				continue
			}
			pl := placement{s: o.cfg.Ledger.State(), p: p, role: first.Role, places: o.cfg.Places(), waited: waited, answers: answers}
			changes := pl.changes()
			if len(changes) == 0 {
				continue
			}
			if err := o.cfg.Ledger.Propose(ctx, consensus.Regroup(p.Name, pl.role, changes...)); err != nil {
				o.cfg.Log.Info("shards not changed, trying again", "pipeline", p.Name, "role", pl.role, "err", err)
				return
			}
			for _, c := range changes {
				o.cfg.Log.Info("shard changes", "pipeline", p.Name, "role", pl.role, "shard", c.Number, "change", c.Kind, "peer", c.Replica.Node)
			}
		}
	}
}

// placeNew places new shards between two rounds, so that a short run does not wait for the next.
func (o *Orchestrator) placeNew(ctx context.Context) {
	for _, p := range o.cfg.Ledger.State().Sharded() {
		if slices.ContainsFunc(p.Shards, func(sh consensus.Shard) bool { return sh.Owner.Node == "" }) && o.cfg.Ledger.IsLeader() {
			o.regroup(ctx, time.Now())
			return
		}
	}
}

// prober returns a function that reports whether a node answers now. It asks each node once.
func (o *Orchestrator) prober(ctx context.Context) func(topology.NodeID) bool {
	answers := map[topology.NodeID]bool{o.cfg.Self: true}
	return func(id topology.NodeID) bool {
		if _, asked := answers[id]; !asked {
			ctx, cancel := context.WithTimeout(ctx, ProbeWait+o.cfg.Slack())
			defer cancel()
			o.steps.Add(1)
			answers[id] = o.cfg.Ledger.Probe(ctx, id) == nil
		}
		return answers[id]
	}
}

// hasTwin reports whether a node has one of the two replicas of some shard.
func hasTwin(s *consensus.State, id topology.NodeID) bool {
	return slices.ContainsFunc(s.Sharded(), func(p consensus.Pipeline) bool {
		return slices.ContainsFunc(p.Shards, func(sh consensus.Shard) bool {
			return sh.Backup.Node == id || sh.Backup.Node != "" && sh.Owner.Node == id
		})
	})
}
