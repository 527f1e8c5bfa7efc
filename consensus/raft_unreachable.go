package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

// voterReturnPollInterval is how often a leader checks whether an unreachable voter has responded to a heartbeat.
const voterReturnPollInterval = 100 * time.Millisecond

// awaitVoterReturn lets a restarted voter catch up without waiting out the backoff of hashicorp/raft. It blocks until
// the voter responds again, or until this node no longer replicates to it in the given term.
//
// Raft doubles its backoff after each failed AppendEntries call, up to 10 s, and a successful heartbeat does not end
// the backoff. A voter that restarts would receive no entries for that long, and could not help to commit any. The
// transport therefore calls awaitVoterReturn before it returns the error, which keeps raft's failure count low.
func (t *raftTransport) awaitVoterReturn(id raft.ServerID, term uint64) {
	r := t.raft.Load()
	failedAt := time.Now()
	for r != nil && r.State() == raft.Leader && r.CurrentTerm() == term && configHasVoter(r.GetConfiguration().Configuration(), id) {
		select {
		case <-t.done:
			return
		case <-time.After(voterReturnPollInterval):
		}
		if t.lastResponse(id).receivedAt.After(failedAt) {
			return
		}
	}
}
