package report

import (
	"slices"
	"time"

	"weir/gossip"
	"weir/node/api"
	"weir/topology"
)

// leaderSilenceLimit is how long a node may have heard nothing of a leader that it still names.
const leaderSilenceLimit = time.Second

// IsLeaderGone reports whether the leader in st has not responded to this poll, and either gossip or the Raft log confirms
// its absence. The State names a leader until its successor has committed, which takes long on slow machines. sinceContact
// is the time since this node last heard of any leader.
func (v Survey) IsLeaderGone(st api.Status, sinceContact time.Duration) bool {
	isDeadLeader := func(n api.Node) bool { return n.ID == st.Leader && n.State == string(gossip.StateDead) }
	return !v.Answered[topology.NodeID(st.Leader)] && (sinceContact > leaderSilenceLimit || slices.ContainsFunc(st.Nodes, isDeadLeader))
}
