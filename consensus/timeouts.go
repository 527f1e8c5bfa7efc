package consensus

import (
	"time"

	"weir/consensus/internal/raftnode"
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
