package orchestrator

import (
	"context"
	"fmt"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/topology"
)

// forgetAfter is how long an ephemeral node may be out of the roster before the cluster gives it up. A new leader waits that long again.
const forgetAfter = time.Minute

// ephemeral is what the leader remembers of such a node.
type ephemeral struct {
	boot      uint64
	present   time.Time // It was last in the roster then, or this leader first heard of it.
	forgotten bool      // The log lists only the last nodes that were given up.
}

// forget gives up the ephemeral nodes that have been gone for forgetAfter.
func (o *Orchestrator) forget(ctx context.Context, members map[topology.NodeID]member, now time.Time) {
	s := o.cfg.Ledger.State()
	o.noteEphemerals(s, members, now)
	for id, e := range o.ephemerals {
		m, gossiped := members[id]
		switch {
		case e.forgotten && !gossiped:
			delete(o.ephemerals, id)
		case e.forgotten, now.Sub(e.present) < forgetAfter, gossiped && m.state == gossip.StateAlive:
		default:
			if err := o.giveUp(ctx, s, id, e.boot); err != nil {
				o.cfg.Log.Info("ephemeral node not forgotten, trying again", "peer", id, "err", err)
				return
			}
			o.cfg.Log.Info("forgot an ephemeral node", "peer", id)
			e.forgotten = true
			o.ephemerals[id] = e
		}
	}
}

func (o *Orchestrator) noteEphemerals(s *consensus.State, members map[topology.NodeID]member, now time.Time) {
	for id, m := range members {
		if known := o.ephemerals[id]; m.node.Ephemeral() && known.boot < m.node.Boot {
			o.ephemerals[id] = ephemeral{boot: m.node.Boot, present: now, forgotten: s.GaveUp(id) && m.state != gossip.StateAlive}
		}
	}
	for _, d := range s.Vanished { // Gossip no longer knows them if all nodes have restarted.
		if o.ephemerals[d.ID].boot < d.Boot {
			o.ephemerals[d.ID] = ephemeral{boot: d.Boot, present: now}
		}
	}
	for _, n := range s.Roster {
		if n.Ephemeral() {
			o.ephemerals[n.ID] = ephemeral{boot: max(n.Boot, o.ephemerals[n.ID].boot), present: now}
		} else {
			delete(o.ephemerals, n.ID)
		}
	}
}

// giveUp gives a node up, after it has failed the pipelines whose lines are lost with it.
func (o *Orchestrator) giveUp(ctx context.Context, s *consensus.State, id topology.NodeID, boot uint64) error {
	for _, p := range s.Pipelines {
		if reason := LostWith(p, id); reason != "" {
			if err := o.cfg.Ledger.Propose(ctx, consensus.Fail(p.Name, reason, 1)); err != nil {
				return err
			}
		}
	}
	return o.cfg.Ledger.Propose(ctx, consensus.GiveUp(id, boot))
}

// LostWith returns why a pipeline must fail when a node is given up: that node has the spool files of an unfinished role. "" = it need not.
func LostWith(p consensus.Pipeline, id topology.NodeID) string {
	for _, c := range p.Claims {
		r, _ := p.Role(c.Role)
		if c.Holder == id && r.Kind == topology.KindWhole && !c.Shared && !c.Done && p.Failed == nil && len(p.ShardsOf(c.Role)) == 0 {
			return fmt.Sprintf("role %s: node %s was evicted, and the lines that it held are lost: weir apply starts the run again", c.Role, id)
		}
	}
	return ""
}
