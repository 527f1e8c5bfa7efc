package node

import (
	"slices"

	"weir/consensus"
	"weir/node/api"
	"weir/node/report"
	"weir/topology"
)

// View is what one node knows of its cluster without asking the others, as Status does.
type View struct {
	Leads    bool            // this node leads, in Term
	Leader   topology.NodeID // of Term, from the log; it may be dead by now
	Term     uint64
	Epoch    uint64
	Quorum   bool // this node has just heard of a leader
	Voters   []topology.NodeID
	Stands   bool // this node votes, or is about to
	Roster   []topology.NodeID
	Rotation string // the phase of the last change of the secret; "" = there was none
	Held     int64  // bytes of records that are not acked yet

	Shards []consensus.Shard // of all pipelines: the nodes that have their keyed state

	Schedules map[string]api.Schedule // by pipeline
}

// View returns what this node knows now.
func (n *Node) View() View {
	s := n.consensus.State()
	v := View{
		Leads: n.consensus.IsLeader(), Leader: s.Leader, Term: s.Term, Epoch: s.Epoch, Rotation: string(s.Rotation.Phase),
		Quorum: n.consensus.Quorum(), Voters: slices.Clone(s.Voters), Stands: n.consensus.HasVote(), Held: n.budget.Held(),
	}
	for _, r := range s.Roster {
		v.Roster = append(v.Roster, r.ID)
	}
	v.Schedules = make(map[string]api.Schedule)
	for _, p := range s.Pipelines {
		v.Shards = append(v.Shards, p.Shards...)
		if schedule := report.Schedule(p); schedule != nil {
			v.Schedules[p.Name] = *schedule
		}
	}
	return v
}
