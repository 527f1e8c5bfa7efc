package node

import (
	"slices"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

// View is a snapshot of what one node knows about its cluster locally. Unlike Status, it requires no calls to other
// nodes.
type View struct {
	// Leads is true if this node is the Raft leader of Term, and a majority of the voters has responded to it recently.
	Leads  bool
	Leader topology.NodeID // the leader of Term according to the Raft log; it may have died since
	Term   uint64
	Epoch  uint64 // the version number of the roster and the graphs
	// Quorum is true if the cluster is known to have had a leader, and thus a quorum, within the last few seconds.
	Quorum bool
	Voters []topology.NodeID
	// IsVoter is true if this node takes part in Raft elections: it is a voter, or is about to become one.
	IsVoter  bool
	Roster   []topology.NodeID
	Rotation string // the phase of the last rotation of the cluster's secret; "" if there has been none
	// Held is the size, in bytes, of the unacked records on this node.
	Held int64
	// DeadLettersWait is true while a role on this node has dead letters that no node can store.
	DeadLettersWait bool

	Shards []state.Shard // which nodes own and back up each shard, for all pipelines

	Schedules map[string]api.Schedule // the status of each pipeline's cron schedule, by pipeline name
}

// View returns what this node currently knows.
func (n *Node) View() View {
	s := n.consensus.State()
	v := View{
		Leads: n.consensus.ConfirmedLeader(), Leader: s.Leader, Term: s.Term, Epoch: s.Epoch, Rotation: string(s.Rotation.Phase),
		Quorum: n.consensus.Quorum(), Voters: slices.Clone(s.Voters), IsVoter: n.consensus.HasVote(), Held: n.budget.Held(),
	}
	for _, r := range s.Roster {
		v.Roster = append(v.Roster, r.ID)
	}
	v.Schedules = make(map[string]api.Schedule)
	for _, p := range s.Pipelines {
		for _, r := range p.Roles {
			v.DeadLettersWait = v.DeadLettersWait || n.deadLetters.WaitsOf(p.Name, r.Name) != ""
		}
		v.Shards = append(v.Shards, p.Shards...)
		if schedule := report.Schedule(p); schedule != nil {
			v.Schedules[p.Name] = *schedule
		}
	}
	return v
}

// StateChanged returns a channel that is closed at the next change of the cluster state.
func (n *Node) StateChanged() <-chan struct{} { return n.consensus.Changed() }
