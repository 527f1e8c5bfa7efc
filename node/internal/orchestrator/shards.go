package orchestrator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/topology"
)

const (
	// initialPlacementTimeout is how long the leader waits for all nodes of a role to become available before it assigns
	// the role's new shards. Nodes that come later get shards through rebalancing.
	initialPlacementTimeout = 3 * time.Second
	// hostOfferTimeout is how long a restarted node keeps its replicas without a new offer. An offer is the log entry by
	// which a node states that it can run a role and host its shards.
	hostOfferTimeout = 5 * time.Second
)

// pendingOffer identifies an offer that the leader is waiting for.
type pendingOffer struct {
	shardSetID uint64          // identifies the role's shards by the log index at which they were created
	node       topology.NodeID // "" while the leader waits for all nodes of the role, before it assigns new shards
}

// reconcileShards moves each shard one step towards the nodes that should hold it. shardPlanner makes the decisions for
// each role, and reconcileShards proposes them.
func (o *Orchestrator) reconcileShards(ctx context.Context, now time.Time) {
	// waitedFor returns how long the leader has been waiting for an offer, and starts the timer on the first call. The map
	// is rebuilt each time, which drops the timers of offers that the planner no longer asks about.
	prev := o.offerWaitSince
	o.offerWaitSince = make(map[pendingOffer]time.Time)
	waitedFor := func(offer pendingOffer) time.Duration {
		o.offerWaitSince[offer] = cmp.Or(prev[offer], now)
		return now.Sub(o.offerWaitSince[offer]) - o.cfg.Slack() // Slack discounts time lost to overload of this machine.
	}
	isReachable := o.newReachabilityCheck(ctx)
	// Visit every pipeline that can have shards. That includes the response cache, which is stored like a pipeline.
	// cfg.Places returns the zone and machine of each node.
	for _, p := range o.cfg.ClusterLog.State().Sharded() {
		for _, shard := range p.Shards {
			// The planner handles all shards of a role together, so run it only for shard 0 of each role.
			if shard.Number > 0 {
				continue
			}
			pl := shardPlanner{state: o.cfg.ClusterLog.State(), pipeline: p, role: shard.Role,
				locations: o.cfg.Places(), waitedFor: waitedFor, responds: isReachable}
			changes := pl.planChanges()
			if len(changes) == 0 {
				continue
			}
			// Regroup is the command that changes the replica sets of a role's shards.
			if err := o.cfg.ClusterLog.Propose(ctx, state.Regroup(p.Name, pl.role, changes...)); err != nil {
				o.cfg.Log.Info("shards not changed, trying again", "pipeline", p.Name, "role", pl.role, "err", err)
				return
			}
			for _, c := range changes {
				o.cfg.Log.Info("shard changes", "pipeline", p.Name, "role", pl.role, "shard", c.Number, "change", c.Kind, "peer", c.Replica.Node)
			}
		}
	}
}

// placeNewShards assigns owners to new shards immediately, so that a short run does not have to wait for the
// orchestrator's next periodic reconciliation.
func (o *Orchestrator) placeNewShards(ctx context.Context) {
	for _, p := range o.cfg.ClusterLog.State().Sharded() {
		if slices.ContainsFunc(p.Shards, func(sh state.Shard) bool { return sh.Owner.Node == "" }) && o.cfg.ClusterLog.IsLeader() {
			o.reconcileShards(ctx, time.Now())
			return
		}
	}
}

// newReachabilityCheck returns a function that reports whether a node responds to a request. The function caches its
// results, so it contacts each node at most once.
func (o *Orchestrator) newReachabilityCheck(ctx context.Context) func(topology.NodeID) bool {
	results := map[topology.NodeID]bool{o.cfg.Self: true}
	return func(id topology.NodeID) bool {
		if _, probed := results[id]; !probed {
			ctx, cancel := context.WithTimeout(ctx, ProbeWait+o.slackFor(id))
			defer cancel()
			// A leader steps down if this counter stops growing. Waiting for a dead node must not look like such a stall.
			o.progress.Add(1)
			results[id] = o.cfg.ClusterLog.Probe(ctx, id) == nil
		}
		return results[id]
	}
}

// holdsReplicatedShard reports whether a node is the owner or the backup of a shard that has both.
func holdsReplicatedShard(s *state.State, id topology.NodeID) bool {
	return slices.ContainsFunc(s.Sharded(), func(p state.Pipeline) bool {
		return slices.ContainsFunc(p.Shards, func(sh state.Shard) bool {
			return sh.Backup.Node == id || sh.Backup.Node != "" && sh.Owner.Node == id
		})
	})
}
