package mux

import "weir/topology"

// closeConnsLeftBehind closes the connections to an address from which the peer has moved, as when its NAT assigns a new
// port. QUIC migrates only the connections that the peer has dialed. Those that this node has dialed would keep sending
// to the old address until their idle timeout, while heartbeats on a migrated connection show no failure.
func (m *Mux) closeConnsLeftBehind(peer topology.NodeID) {
	conns := m.conns.connsTo(peer, 0)
	for _, c := range conns {
		previous := *c.checkedAddr.Load()
		if c.remoteAddr() == previous {
			continue
		}
		c.checkedAddr.Store(new(c.remoteAddr()))
		for _, dialed := range conns {
			if dialed.outbound && dialed.remoteAddr() == previous {
				dialed.close(codeRetired, "the peer's address has changed")
			}
		}
	}
}

// RetireConn makes later streams use a new connection, and is called when s has stalled. A node cannot always see that an
// address has changed, and each retry on the same connection would then stall too, until the idle timeout. Other open
// streams continue, because the connection may be healthy.
func (s *peerStream) RetireConn() {
	// Retired connections that are still in use must leave capacity for the current ones.
	if s.table != nil && len(s.table.connsTo(s.conn.peer.ID, s.conn.peer.Boot)) < maxConnsPerPeer/2 {
		s.table.markDraining(s.conn)
	}
}
