package raftnode

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/internal/base/rto"
)

// awaitPromotionHeartbeat is how long a server that is being promoted to voter may take to respond to a heartbeat.
// Raft deposes a leader that has not heard from a majority within its lease, so the leader must notice the server's
// failure well before that.
var awaitPromotionHeartbeat = rto.Operation{Base: ElectionTimeout / 2, RoundTrips: 1}

// voterProbation keeps a failed promotion from costing the cluster its quorum.
//
// A promotion that makes the number of voters even raises the quorum, and raft uses the new configuration before it is
// committed. Suppose that one of three voters is down, and a fourth fails while it is being promoted. Two of four are no
// majority, so nothing can be committed, not even the removal of the fourth. Such a new voter is therefore on probation:
//
//  1. The leader starts the probation before it appends the promotion.
//  2. If an AppendEntries RPC to the new voter fails, the leader acks it on the voter's behalf: its transport tells raft
//     that the RPC has succeeded.
//  3. Once the promotion and a later entry have committed, the voter passes, unless entries were acked on its behalf.
//     In that case the leader removes it before making any other change.
//
// consensus/DESIGN.md explains why the false acks are safe, and model/raft.pml checks that.
type voterProbation struct {
	mu        sync.Mutex
	promoting []state.Server // the servers that the leader is about to promote, which get the shorter heartbeat timeout
	id        raft.ServerID  // the server on probation, or ""
	term      uint64         // the only term in which the leader may ack on its behalf
	failed    bool           // the leader has acked entries on its behalf
}

// SetPromoting gives the servers that are about to be promoted a shorter heartbeat timeout. The leader must notice that
// one has failed before raft deposes it for lack of a majority.
func (v *Voter) SetPromoting(ids []state.Server) {
	p := &v.transport.probation
	p.mu.Lock()
	defer p.mu.Unlock()
	p.promoting = ids
}

// start puts a server on probation.
func (p *voterProbation) start(id raft.ServerID, term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.id, p.term, p.failed = id, term, false
}

// tryPass ends the probation and returns true, unless the server has failed.
func (p *voterProbation) tryPass() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.failed {
		p.id = ""
	}
	return !p.failed
}

// clear ends the probation unconditionally.
func (p *voterProbation) clear() { p.start("", 0) }

// appendTimeoutFor returns the timeout for an AppendEntries RPC, or 0 if the server has failed its probation and must
// not be called. extraWait is the additional time that is allowed while this machine is overloaded.
func (p *voterProbation) appendTimeoutFor(
	id raft.ServerID, req *raft.AppendEntriesRequest, latency rto.Latency, defaultTimeout, extraWait time.Duration,
) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	onProbation := id == p.id && req.Term == p.term
	switch {
	case onProbation && p.failed:
		return 0
	case isHeartbeat(req) && (onProbation || slices.Contains(p.promoting, state.Server(id))):
		return awaitPromotionHeartbeat.Timeout(latency, 0)
	case onProbation:
		return awaitMainLoop.Timeout(latency, 0) + extraWait
	}
	return defaultTimeout
}

// ackOnBehalf is called after a failed RPC, and reports whether the leader should ack it on the server's behalf. That
// fails the probation, unless the RPC was a heartbeat, which commits nothing.
func (p *voterProbation) ackOnBehalf(id raft.ServerID, req *raft.AppendEntriesRequest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if id != p.id || req.Term != p.term {
		return false
	}
	p.failed = p.failed || !isHeartbeat(req)
	return true
}

// raisesQuorum reports whether promoting id would make the number of voters even.
func (v *Voter) raisesQuorum(id raft.ServerID) bool {
	f := v.raft.GetConfiguration()
	// The Servers of a configurationEntry are the current voters, without the non-voters.
	return f.Error() == nil && !configHasVoter(f.Configuration(), id) && len(configurationEntry(0, f.Configuration()).Servers)%2 == 1
}
