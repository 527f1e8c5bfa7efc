package raftnode

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
)

// A leader that wakes from a freeze, such as SIGSTOP, is still raft's leader until it hears of its successor or checks
// its lease. By then the freeze may have raised that lease. The transport therefore keeps its own record, in which each
// response grants the lease that was in force when the request was sent. That record decides only what the node reports.

// LeaseEnd returns until when a majority of the voters has confirmed this server as its leader, or zero if none has.
func (v *Voter) LeaseEnd(s *state.State, now time.Time) time.Time {
	v.transport.mu.Lock()
	defer v.transport.mu.Unlock()
	var ends []time.Time
	for _, server := range s.Servers {
		if id := raft.ServerID(server); id == v.id {
			ends = append(ends, now.Add(ElectionTimeout))
		} else {
			ends = append(ends, v.transport.leaseEnds[id])
		}
	}
	if len(ends) == 0 {
		return time.Time{}
	}
	slices.SortFunc(ends, time.Time.Compare)
	return ends[(len(ends)-1)/2]
}

// renewLease records that a follower has accepted this server's term, in response to a request that was sent at sentAt.
// A response that took longer than the lease does not count, because it may have been waiting throughout a freeze.
func (t *raftTransport) renewLease(id raft.ServerID, sentAt time.Time, lease time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now := time.Now(); now.Sub(sentAt) < lease {
		t.leaseEnds[id] = now.Add(lease)
	}
}
