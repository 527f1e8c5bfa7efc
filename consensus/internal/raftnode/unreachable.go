package raftnode

import (
	"time"

	"github.com/hashicorp/raft"
)

// voterPollInterval is how often a leader checks whether an unreachable voter has responded to a heartbeat.
const voterPollInterval = 100 * time.Millisecond

// awaitVoterReturn blocks until an unreachable voter responds again, or until this node no longer replicates to it in
// the given term. That lets a restarted voter catch up without waiting out the backoff of hashicorp/raft.
//
// Raft doubles its backoff after each failed AppendEntries call, up to 10 s, and a successful heartbeat does not end
// the backoff. A voter that restarts would receive no entries for that long, and could not help to commit any. When an
// AppendEntries call fails, the transport therefore waits here before it passes the error on to raft. Raft then sees
// an entire outage as one failed call, and its backoff stays short.
func (t *raftTransport) awaitVoterReturn(id raft.ServerID, term uint64) {
	r := t.raft.Load()
	failedAt := time.Now()
	for r != nil && r.State() == raft.Leader && r.CurrentTerm() == term && configHasVoter(r.GetConfiguration().Configuration(), id) {
		select {
		case <-t.done:
			return
		case <-time.After(voterPollInterval):
		}
		if t.lastResponse(id).receivedAt.After(failedAt) {
			return
		}
	}
}
