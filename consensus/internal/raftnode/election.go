package raftnode

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
)

// LeadershipChanged returns a channel that receives true when this server wins an election, and false when it stops leading.
func (v *Voter) LeadershipChanged() <-chan bool { return v.raft.LeaderCh() }

// ProposeLeaderEntry proposes the first entry of a new leader, which records the leader in the State, once in each term
// that this server wins. It first calls onElected, and does not wait for the commit.
//
// The entry includes a random log ID, which takes effect only if the log has none yet. The ID distinguishes this log from
// any that a recovery starts later.
func (v *Voter) ProposeLeaderEntry(onElected func(term uint64)) error {
	term := v.raft.CurrentTerm()
	if !v.IsLeader() || term == v.leaderEntryTerm {
		return nil
	}
	v.leaderEntryTerm = term
	onElected(term)
	var logID [8]byte
	rand.Read(logID[:])
	cmd := state.Lead(v.ID().Node(), max(1, binary.BigEndian.Uint64(logID[:])))
	cmd.FeatureVersion = state.BaselineFeatureVersion // the feature version that a new log starts with
	b, err := json.Marshal(cmd)
	if err != nil {
		return fmt.Errorf("encode leader entry: %w", err)
	}
	// Raft takes the entry only after it has written an empty one. From then on, the entry fails only if the term ends.
	v.leaderEntries.Go(func() { v.raft.Apply(b, 0) }) // returns at the latest when raft shuts down
	return nil
}

// campaign makes raft start an election without waiting for its timeout, by sending it a TimeoutNow RPC.
func (v *Voter) campaign() {
	req := &raft.TimeoutNowRequest{RPCHeader: v.transport.header()}
	select {
	case v.transport.incoming <- raft.RPC{Command: req, RespChan: make(chan raft.RPCResponse, 1)}: // the response is ignored
	case <-v.transport.done:
	}
}

// CampaignForReelection starts an election immediately after this leader has stepped down because its process was
// stalled for longer than its lease, since its followers may wait much longer. If another node has been elected in the
// meantime, the term has changed and CampaignForReelection does nothing.
func (v *Voter) CampaignForReelection() {
	if v.raft.CurrentTerm() == v.leaderEntryTerm && !v.IsLeader() && v.inRaftConfig() {
		v.campaign()
	}
}

// forgetSilentLeader makes a candidate forget a leader that it no longer hears from. After campaign, raft stays a candidate
// when a rival wins the same term, but records that leader. Only a follower ever clears that record, so if the leader
// died, this server would reject all other candidates forever. A TimeoutNow RPC clears it too.
func (v *Voter) forgetSilentLeader(now time.Time) {
	if v.raft.State() == raft.Candidate && v.Leader() != "" && v.sinceLeaderContact(now) > v.timeouts.silence {
		v.campaign()
	}
}

// TryTransferLeadership hands leadership to another voter, if this one is the leader and another can take over.
func (v *Voter) TryTransferLeadership() {
	if v.raft.State() == raft.Leader {
		// Raft waits one election timeout for the new leader, and a long one would hold up the shutdown.
		v.setTimeouts(timeouts{silence: ElectionTimeout, lease: v.timeouts.lease, election: ElectionTimeout}, false)
		v.raft.LeadershipTransfer().Error() // If this fails, the others hold a normal election.
	}
}

// RequestCampaign tells another voter to start an election immediately.
func (v *Voter) RequestCampaign(to state.Server) error {
	req := &raft.TimeoutNowRequest{RPCHeader: v.transport.header()}
	return v.transport.TimeoutNow(raft.ServerID(to), "", req, new(raft.TimeoutNowResponse))
}
