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
