package consensus

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A vote that makes the number of voters even raises the quorum, and raft counts it before it is committed. If its owner fails then
// while another voter is away, nothing could be committed again. So the new voter is on trial until its vote is committed: if it
// fails, the leader acks in its name and removes it. DESIGN.md says why that is safe.

// joinBeatWait is how long a server that is about to get a vote may take to answer a heartbeat. Raft deposes a leader after twice this
// time without a majority.
const joinBeatWait = electionTimeout / 2

// trial is the servers that a leader is making voters.
type trial struct {
	mu      sync.Mutex
	joining []raft.ServerID
	id      raft.ServerID // the one on trial; "" = none
	term    uint64        // in which the leader may answer for it
	failed  bool          // the leader has acked entries in its name
}

// expect names the servers that are about to get votes.
func (t *trial) expect(ids []raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.joining = ids
}

// begin puts a server on trial.
func (t *trial) begin(id raft.ServerID, term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.id, t.term, t.failed = id, term, false
}

// pass ends the trial, unless the server has failed.
func (t *trial) pass() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.failed {
		t.id = ""
	}
	return !t.failed
}

// end ends the trial in any case.
func (t *trial) end() { t.begin("", 0) }

// limit returns how long a call may take that usually takes wait at most. 0 = the server has failed, and is not called.
func (t *trial) limit(id raft.ServerID, in *raft.AppendEntriesRequest, wait, slack time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	tried := id == t.id && in.Term == t.term
	switch {
	case tried && t.failed:
		return 0
	case isHeartbeat(in) && (tried || slices.Contains(t.joining, id)):
		return joinBeatWait
	case tried:
		return callWait + slack
	}
	return wait
}

// standsIn reports whether the leader answers a call that has failed in the server's name. A heartbeat commits nothing, so the server
// may miss it and still pass.
func (t *trial) standsIn(id raft.ServerID, in *raft.AppendEntriesRequest) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if id != t.id || in.Term != t.term {
		return false
	}
	t.failed = t.failed || !isHeartbeat(in)
	return true
}

// raisesQuorum reports whether a vote for id would make the number of voters even.
func (v *voter) raisesQuorum(id raft.ServerID) bool {
	f := v.raft.GetConfiguration()
	return f.Error() == nil && !isVoter(f.Configuration(), id) && len(entryOf(0, f.Configuration()).Servers)%2 == 1
}
