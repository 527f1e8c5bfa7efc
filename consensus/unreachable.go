package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

// voterReturnPollInterval is how often a leader checks whether an unreachable voter has answered a heartbeat.
const voterReturnPollInterval = 100 * time.Millisecond

// awaitVoterReturn blocks until a voter answers again, or until this node no longer replicates to it in the given term.
//
// Raft doubles its pause after each failed AppendEntries call, up to 10 s, and a successful heartbeat does not end that pause. A voter
// that restarts would get no entries for so long, and could not help to commit any. Delaying the error keeps raft's failure count low.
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
