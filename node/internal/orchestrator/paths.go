package orchestrator

import (
	"context"
	"maps"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/node/internal/netpaths"
	"weir/topology"
)

// readmissionProbeInterval is the time between two probes of an evicted node that gossip reports as alive. A probe that
// fails delays its round by ProbeWait.
const readmissionProbeInterval = 3 * ProbeWait

// evictedNode is an incarnation that this leader has evicted, because it did not respond.
type evictedNode struct {
	boot        uint64
	nextProbeAt time.Time
}

func (o *Orchestrator) recordEvictions(s *state.State, ids []topology.NodeID) {
	for _, id := range ids {
		node, _ := s.Node(id)
		o.evicted[id] = evictedNode{boot: node.Boot}
	}
}

// withoutUnreachable removes from toAdmit the evicted nodes that still fail the probe that evicted them. Gossip can hear
// of a node that the leader cannot reach, which would otherwise be admitted and evicted in turns.
func (o *Orchestrator) withoutUnreachable(
	ctx context.Context, toAdmit []topology.Node, members map[topology.NodeID]memberInfo, now time.Time,
) []topology.Node {
	maps.DeleteFunc(o.evicted, func(id topology.NodeID, e evictedNode) bool { return members[id].node.Boot != e.boot })
	var due []topology.NodeID
	for _, n := range toAdmit {
		if e, ok := o.evicted[n.ID]; ok && !now.Before(e.nextProbeAt) {
			due = append(due, n.ID)
			o.evicted[n.ID] = evictedNode{e.boot, now.Add(readmissionProbeInterval)}
		}
	}
	unreachable := o.confirmDead(ctx, due, now)
	for _, id := range due {
		if !slices.Contains(unreachable, id) {
			delete(o.evicted, id)
			delete(o.probedAliveAt, id) // The probe must not delay the node's next eviction.
		}
	}
	return slices.DeleteFunc(toAdmit, func(n topology.Node) bool { _, ok := o.evicted[n.ID]; return ok })
}

// directlyConnected narrows alive, the candidates for a vote, to nodes that reach each other without a relay. If those
// are too few for the number of voters that the cluster should have, it returns alive.
func (o *Orchestrator) directlyConnected(s *state.State, alive map[topology.NodeID]bool, target int) map[topology.NodeID]bool {
	indirect := o.cfg.IndirectPeers(time.Now())
	if len(indirect) == 0 {
		return alive
	}
	var candidates, withDisk []topology.NodeID
	for _, n := range s.Roster {
		if alive[n.ID] && !n.Ephemeral() {
			candidates = append(candidates, n.ID)
			if n.Disk {
				withDisk = append(withDisk, n.ID)
			}
		}
	}
	size := min(target, consensus.VotersMax, max(len(candidates), len(s.Voters)))
	size -= 1 - size%2 // round down to an odd number
	// A vote that survives a restart matters more than a direct path.
	if len(withDisk) >= size {
		candidates = withDisk
	}
	group := netpaths.DirectGroup(candidates, s.Voters, indirect, size)
	if group == nil {
		return alive
	}
	narrowed := make(map[topology.NodeID]bool)
	for _, id := range group {
		narrowed[id] = true
	}
	return narrowed
}
