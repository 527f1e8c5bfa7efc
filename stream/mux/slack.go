package mux

import (
	"time"

	"weir/internal/base/rto"
	"weir/topology"
)

// maxPathSlack limits PathSlack, so that even the death of a distant peer is detected within 5 s.
const maxPathSlack = 3600 * time.Millisecond

// retransmissionSlacks is how many times the PathSlack is added for lost packets. Each covers about two retransmissions.
const retransmissionSlacks = 3

// RoundTrip returns the round-trip time to a peer, or 0 if it has no control connection. The empty ID stands for the most
// distant peer. Data connections do not count, because they measure their own queues.
func (m *Mux) RoundTrip(id topology.NodeID) (longest time.Duration) {
	conns := m.conns.connsTo(id, 0)
	if id == "" {
		conns = m.conns.allConns()
	}
	for _, c := range conns {
		if c.key.class == classControl {
			// After a single stall, the smoothed value of a quiet connection stays high for a long time.
			stats := c.quicConn.ConnectionStats()
			longest = max(longest, min(stats.SmoothedRTT, stats.LatestRTT))
		}
	}
	return longest
}

// PathSlack returns the extra time to wait for a response of a distant peer. It is 0 up to a round trip of 100 ms.
func (m *Mux) PathSlack(id topology.NodeID) time.Duration {
	return min(rto.Operation{RoundTrips: 1}.Timeout(rto.Latency{RoundTrip: m.RoundTrip(id)}, 0), maxPathSlack)
}

// slackFor returns the extra time to wait for a peer, because it is distant or either node is overloaded.
func (m *Mux) slackFor(id topology.NodeID) time.Duration {
	slack := max(m.cfg.Slack(), m.PathSlack(id))
	if m.cfg.PeerSlack == nil {
		return slack
	}
	return max(slack, m.cfg.PeerSlack(id))
}

// streamSlack is like slackFor, but also allows for lost packets, each of which holds up its stream for a round trip.
func (m *Mux) streamSlack(id topology.NodeID) time.Duration {
	return m.slackFor(id) + retransmissionSlacks*m.PathSlack(id)
}
