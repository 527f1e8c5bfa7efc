package mux

import (
	"context"
	"sync"
	"time"

	"weir/topology"
)

// Route describes how this node reaches one peer. The path is direct unless Missing, Relay or SSH is set.
type Route struct {
	Missing bool            `json:"missing,omitempty"` // a path is needed, and none has been found
	Relay   topology.NodeID `json:"relay,omitempty"`
	SSH     bool            `json:"ssh,omitempty"`  // the packets leave through a stream that ServeTunnel was given
	Addr    string          `json:"addr,omitempty"` // the peer's address on a direct path, as this node sees it
	RTT     time.Duration   `json:"rtt,omitempty"`
	Age     time.Duration   `json:"age,omitempty"` // how long the path has been missing, or relayed
	// Heartbeats is set if heartbeats have just passed over the direct path, in both directions.
	Heartbeats bool `json:"heartbeats,omitempty"`
}

// Routes returns the route to each peer that this node is connected to, or has recently tried to reach.
func (m *Mux) Routes() map[topology.NodeID]Route {
	routes := make(map[topology.NodeID]Route)
	for _, c := range m.conns.allConns() {
		if c.isOpenAndDirect() {
			routes[c.peer.ID] = Route{
				Addr: c.remoteAddr().String(), RTT: c.quicConn.ConnectionStats().SmoothedRTT,
				Heartbeats: routes[c.peer.ID].Heartbeats || c.hasRecentHeartbeat(),
			}
		}
	}
	for peer, r := range m.router.Routes() {
		switch _, isConnected := routes[peer]; {
		case r.Hop == "" && !isConnected:
			routes[peer] = Route{Missing: true, Age: time.Since(r.Since)}
		case r.Hop != "" && r.Hop != peer:
			routes[peer] = Route{Relay: r.Hop, SSH: r.External, RTT: r.RTT, Age: time.Since(r.Since)}
		case r.External:
			routes[peer] = Route{SSH: true, RTT: r.RTT}
		}
	}
	return routes
}

// Relayed returns how many packets this node has forwarded for other nodes, and how many it has dropped instead because
// a queue was full.
func (m *Mux) Relayed() (forwarded, dropped uint64) { return m.router.Relayed() }

// Reconnect replaces the direct connections to other machines, after this machine has lost its address. The peers learn
// the new address from the new connections. Reconnect returns when all dials have ended.
func (m *Mux) Reconnect(ctx context.Context) {
	var peers []topology.NodeID
	for _, c := range m.conns.allConns() {
		if c.isOpenAndDirect() && !c.remoteAddr().Addr().IsLoopback() {
			c.close(codeRetired, "the node's address has changed")
			peers = append(peers, c.peer.ID)
		}
	}
	var dials sync.WaitGroup
	for _, id := range peers { // Dials to the same peer are merged.
		dials.Go(func() { _, _ = m.connect(ctx, dialTarget{id: id, class: classControl}) }) // the next Open retries
	}
	dials.Wait()
}
