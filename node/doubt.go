package node

import (
	"slices"
	"time"

	"weir/consensus"
	"weir/topology"
)

const (
	// leaderSilent is how long a leader must be silent before voters may replace it.
	leaderSilent = 300 * time.Millisecond
	// deposedFor is how long after an election the last leader stays in doubt. Heartbeats decide by themselves within that time.
	deposedFor = time.Second
)

// doubts reports whether a peer is a leader that has gone silent or was just replaced, while jobs wait. Its links then end with the
// election. Otherwise the jobs that are due would go to it, and fill the tap's window.
func (n *Node) doubts(id topology.NodeID) bool {
	s := n.consensus.State()
	if !slices.ContainsFunc(s.Pipelines, func(p consensus.Pipeline) bool { return p.Jobs != nil && p.Jobs.Backlog.Len() > 0 }) {
		return false
	}
	if s.Leader == id {
		return n.consensus.Age() > leaderSilent
	}
	last := len(s.Recent) - 1
	return last > 0 && s.Recent[last-1].Leader == id && time.Since(time.UnixMilli(s.Recent[last].CommittedMS)) < deposedFor
}
