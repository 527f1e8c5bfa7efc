package consensus

import (
	"time"

	"weir/consensus/internal/raftnode"
	"weir/internal/base/rto"
	"weir/topology"
)

// minOverloadSlack is the least slack that selects raft's long timeouts. The normal ones absorb smaller delays.
const minOverloadSlack = raftnode.ElectionTimeout / 2

// raftSlack returns the extra time that raft's RPCs need, because this node or one that it waits for is overloaded.
// A follower waits for its leader. A leader waits for all voters, and so does a voter without a leader.
func (c *Consensus) raftSlack() time.Duration {
	s, v, slack := c.State(), c.currentVoter(), c.slack()
	waitsForAll := s.Leader == c.id || v != nil && v.Leader() == ""
	for _, id := range s.Voters {
		if waitsForAll || s.Leader == id {
			slack = max(slack, c.peerSlack(id))
		}
	}
	return slack
}

func (c *Consensus) isOverloaded() bool { return c.raftSlack() >= minOverloadSlack }

// roundTripsOf returns the method RoundTrip of n, or a function that knows no round trips.
func roundTripsOf(n Net) func(topology.NodeID) time.Duration {
	if measured, ok := n.(interface {
		RoundTrip(topology.NodeID) time.Duration
	}); ok {
		return measured.RoundTrip
	}
	return func(topology.NodeID) time.Duration { return 0 }
}

// voterLatency returns the latency of the slowest voter. An observer learns of their disks from the node that it watches.
func (c *Consensus) voterLatency() rto.Latency {
	l := c.latencies.Slowest(c.State().Voters...)
	if !c.HasVote() {
		l.Write = max(l.Write, time.Duration(c.watchedWrite.Load()))
	}
	return l
}

// electionWait returns how long to wait for an election and a commit, if quick machines need base.
func (c *Consensus) electionWait(base time.Duration) time.Duration {
	if c.isOverloaded() {
		base += raftnode.OverloadedSilence // Overloaded voters wait that long before they start an election.
	}
	return min(base+c.CommitSlack(), rto.Max)
}

// CommitSlack returns the time to add to a timeout that covers an election or a few commits, because the voters have slow
// disks or are far away. It is 0 on quick machines.
func (c *Consensus) CommitSlack() time.Duration {
	return rto.Operation{RoundTrips: 4, Writes: 5}.Timeout(c.voterLatency(), 0)
}

// queryTimeout returns how long to wait for a response that needs no write, if a near peer needs base. The connection may
// be new.
func (c *Consensus) queryTimeout(p watchTarget, base time.Duration, failures int) time.Duration {
	return rto.Operation{Base: base, RoundTrips: 2}.Timeout(c.latencies.Slowest(p.id), failures) + c.slack()
}
