package mux

import (
	"context"
	"io"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/quic-go/quic-go"

	"weir/stream/mux/internal/tunnel"
	"weir/topology"
)

// This file connects the Mux to package tunnel, which carries packets through a relay or an ssh session.

// kindTunnel is the kind of stream that carries a tunnel. It uses a direct data connection.
const kindTunnel Kind = 31

// connectedRelaysPerRound is how many of the connected nodes one round of a search tries as relays.
const connectedRelaysPerRound = 2

// Directory tells a Mux about the other nodes of its cluster, so that it can find relays and be one.
type Directory interface {
	// Addr returns the address that a node advertises, or "".
	Addr(topology.NodeID) string
	// Leader returns the orchestrator, or "". It is the relay of last resort.
	Leader() topology.NodeID
	// Relays returns the nodes that might relay to peer, in a stable order. Both lists are empty if peer is known to be
	// gone. Every search tries the voters, because each node is connected to one of them.
	Relays(peer topology.NodeID) (voters, others []topology.NodeID)
}

// emptyDirectory is the Directory of a Mux that knows of no cluster.
type emptyDirectory struct{}

func (emptyDirectory) Addr(topology.NodeID) string                               { return "" }
func (emptyDirectory) Leader() topology.NodeID                                   { return "" }
func (emptyDirectory) Relays(topology.NodeID) (voters, others []topology.NodeID) { return nil, nil }

// initTunnels creates the router, and the QUIC transport on top of it. Only authenticated nodes can send to that
// transport, so it needs no handshake limiter.
func (m *Mux) initTunnels(resetKey *quic.StatelessResetKey) {
	m.router = tunnel.NewRouter(tunnel.Config{
		Self: m.cfg.ID, NoRelay: m.cfg.NoRelay, Dial: m.dialTunnel, Relays: m.relayCandidates,
		Leader: m.cfg.Directory.Leader, Slack: m.slackFor, HandleRaw: m.enqueuePayload, Log: m.cfg.Log,
	})
	m.tunnelTransport = &quic.Transport{Conn: m.router.PacketConn(), StatelessResetKey: resetKey}
	m.handlers[kindTunnel] = func(ctx context.Context, p Peer, c net.Conn) { m.router.Serve(ctx, p.ID, c) }
}

func (m *Mux) dialTunnel(ctx context.Context, id topology.NodeID) (io.ReadWriteCloser, error) {
	return m.openOnFreeConn(ctx, dialTarget{id: id, class: classData, directOnly: true}, kindTunnel)
}

// maySearchFor reports whether any tunnel could lead to peer.
func (m *Mux) maySearchFor(peer topology.NodeID) bool {
	return slices.Contains(m.external.peers(), peer) || len(m.relayCandidates(peer, 0)) > 0
}

// relayCandidates returns the nodes that one round of a search tries: the voters, a few connected nodes, and after the
// first round one other node. Each may cost a handshake, and the death of a node starts a search on all of its peers.
func (m *Mux) relayCandidates(peer topology.NodeID, round int) []topology.NodeID {
	voters, others := m.cfg.Directory.Relays(peer)
	isEnd := func(id topology.NodeID) bool { return id == peer || id == m.cfg.ID }
	var connected, unconnected []topology.NodeID
	for _, id := range others {
		switch _, isConnected := m.conns.observedAddr(id); {
		case isEnd(id):
		case isConnected:
			connected = append(connected, id)
		default:
			unconnected = append(unconnected, id)
		}
	}
	candidates := slices.DeleteFunc(slices.Clone(voters), isEnd)
	for i := range min(connectedRelaysPerRound, len(connected)) {
		candidates = append(candidates, connected[(round*connectedRelaysPerRound+i)%len(connected)])
	}
	if len(unconnected) > 0 && (round > 0 || len(candidates) < connectedRelaysPerRound) {
		candidates = append(candidates, unconnected[round%len(unconnected)])
	}
	return candidates
}

// isIndirect reports whether route works, and leads to peer by other means than UDP between the two nodes.
func isIndirect(peer topology.NodeID, route tunnel.RouteStatus) bool {
	return route.External || route.Hop != "" && route.Hop != peer
}

// ServeTunnel exchanges packets with peer over stream, such as an ssh session, whenever UDP does not connect the two
// nodes. The peer must do the same with the other end. seedAddr, unless it is empty, is an address under which callers
// dial the peer without knowing its ID. ServeTunnel closes the stream and returns when it fails or ctx is done.
func (m *Mux) ServeTunnel(ctx context.Context, peer topology.NodeID, seedAddr string, stream io.ReadWriteCloser) {
	m.external.add(peer, seedAddr)
	defer m.external.remove(peer)
	m.router.ServeExternal(ctx, peer, stream)
}

// externalPeers lists the peers for which ServeTunnel is running.
type externalPeers struct {
	mu        sync.Mutex
	seedAddrs map[topology.NodeID]string
}

func (e *externalPeers) add(peer topology.NodeID, seedAddr string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.seedAddrs == nil {
		e.seedAddrs = make(map[topology.NodeID]string)
	}
	e.seedAddrs[peer] = seedAddr
}

func (e *externalPeers) remove(peer topology.NodeID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.seedAddrs, peer)
}

func (e *externalPeers) peers() []topology.NodeID {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Keys(e.seedAddrs))
}

// peerAt returns the peer that has the given seed address, or "".
func (e *externalPeers) peerAt(addr string) topology.NodeID {
	e.mu.Lock()
	defer e.mu.Unlock()
	for peer, seedAddr := range e.seedAddrs {
		if addr != "" && seedAddr == addr {
			return peer
		}
	}
	return ""
}
