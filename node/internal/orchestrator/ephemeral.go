package orchestrator

import (
	"context"
	"fmt"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

// ephemeralTimeout is how long an ephemeral node may be missing from the roster before it is declared lost. A new leader
// restarts this wait.
const ephemeralTimeout = time.Minute

// ephemeralNode is the leader's record of an ephemeral node.
type ephemeralNode struct {
	boot         uint64    // the node's boot number, which increases with each restart
	lastSeenAt   time.Time // when it was last in the roster, or when this leader first learned of it
	declaredLost bool      // tracked here because the log remembers only a limited number of lost nodes
}

// expireEphemeralNodes declares ephemeral nodes lost once they have been absent for ephemeralTimeout. An ephemeral
// node, such as a spot instance, may disappear for good. Other nodes are expected to return, so the cluster waits for
// the data on them until an administrator evicts them.
func (o *Orchestrator) expireEphemeralNodes(ctx context.Context, members map[topology.NodeID]memberInfo, now time.Time) {
	s := o.cfg.ClusterLog.State()
	o.trackEphemeralNodes(s, members, now)
	for id, e := range o.ephemerals {
		m, inGossip := members[id]
		switch {
		case e.declaredLost && !inGossip:
			delete(o.ephemerals, id)
		case e.declaredLost, now.Sub(e.lastSeenAt) < ephemeralTimeout, inGossip && m.state == gossip.StateAlive:
		default:
			if err := o.declareLost(ctx, s, id, e.boot); err != nil {
				o.cfg.Log.Info("ephemeral node not removed, trying again", "peer", id, "err", err)
				return
			}
			o.cfg.Log.Info("removed an ephemeral node", "peer", id)
			e.declaredLost = true
			o.ephemerals[id] = e
		}
	}
}

// trackEphemeralNodes updates o.ephemerals from gossip and from the State.
func (o *Orchestrator) trackEphemeralNodes(s *state.State, members map[topology.NodeID]memberInfo, now time.Time) {
	for id, m := range members {
		if known := o.ephemerals[id]; m.node.Ephemeral() && known.boot < m.node.Boot {
			// GaveUp reports whether the log has already declared the node lost.
			o.ephemerals[id] = ephemeralNode{boot: m.node.Boot, lastSeenAt: now, declaredLost: s.GaveUp(id) && m.state != gossip.StateAlive}
		}
	}
	// Vanished lists the ephemeral nodes that left the roster and are not yet declared lost. After a restart of all nodes,
	// gossip no longer knows them.
	for _, d := range s.Vanished {
		if o.ephemerals[d.ID].boot < d.Boot {
			o.ephemerals[d.ID] = ephemeralNode{boot: d.Boot, lastSeenAt: now}
		}
	}
	for _, n := range s.Roster {
		if n.Ephemeral() {
			o.ephemerals[n.ID] = ephemeralNode{boot: max(n.Boot, o.ephemerals[n.ID].boot), lastSeenAt: now}
		} else {
			delete(o.ephemerals, n.ID)
		}
	}
}

// declareLost records in the log that a node will never return. It first fails the pipelines that lose data with the
// node.
func (o *Orchestrator) declareLost(ctx context.Context, s *state.State, id topology.NodeID, boot uint64) error {
	for _, p := range s.Pipelines {
		if reason := LostWith(p, id); reason != "" {
			// The pipeline fails with exit code 1.
			if err := o.cfg.ClusterLog.Propose(ctx, state.Fail(p.Name, reason, 1)); err != nil {
				return err
			}
		}
	}
	return o.cfg.ClusterLog.Propose(ctx, state.GiveUp(id, boot)) // GiveUp is the command that declares a node lost.
}

// LostWith returns the reason why a pipeline must fail if a node is declared lost, or "" if it need not. A pipeline
// must fail if the node holds the spool files of an unfinished role in `mode: whole`, since these have no second copy.
func LostWith(p state.Pipeline, id topology.NodeID) string {
	for _, c := range p.Claims {
		r, _ := p.Role(c.Role)
		// A whole-input role reads its results from its spool on each node, and holds a claim for each spool, as a tap does for a
		// partition. The claim is not Shared, so no other node can take it over, and it is Done once all results are acked. A
		// role that has shards uses no spool.
		if c.Holder == id && r.Kind == topology.KindWhole && !c.Shared && !c.Done && p.Failed == nil && len(p.ShardsOf(c.Role)) == 0 {
			return fmt.Sprintf("role %s: node %s was evicted, and the lines that it stored are lost: weir apply starts the run again", c.Role, id)
		}
	}
	return ""
}
