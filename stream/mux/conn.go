package mux

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
)

// connClass separates latency-sensitive traffic from bulk data. Each class has its own connections and its own ALPN
// protocol.
type connClass byte

const (
	classControl connClass = iota // small messages that must not be delayed
	classData                     // links (streams of records) and other bulk transfers
)

func (c connClass) alpn() string {
	if c == classControl {
		return "weir-ctl/1"
	}
	return "weir-data/1"
}

// maxDataConns is the maximum number of data connections between two nodes. Each side may open 64 streams (maxStreams)
// on a connection, so this allows 512 links in each direction. For comparison, an edge that links every sending node to
// every receiving node has at most 256 links. The connections of one class are numbered by an index from 0.
const maxDataConns = 8

// maxConnsPerPeer is the maximum number of connections with one incarnation of a peer. For each class and index, it
// allows the current connection and a replaced one that is still draining.
const maxConnsPerPeer = 2 * (maxDataConns + maxControlConns)

// peerConn is an authenticated QUIC connection to another node, on which both nodes have identified themselves in a
// first message, the HELLO. Both ends open streams on it, regardless of which one dialed.
type peerConn struct {
	// The following fields are immutable.
	quicConn   *quic.Conn
	key        connKey // the peer's ID, the class, and the index within that class
	peer       Peer
	tunneled   bool   // its packets travel through a tunnel, and not directly over UDP
	outbound   bool   // dialed by this node
	dialSeq    uint64 // numbers the dialing node's attempts; of two duplicate connections, the later one is kept
	logID      uint64 // ID of the peer's Raft log
	dialedAddr string // the address as our caller passed it; empty if the peer dialed

	// secretID identifies the latest cluster secret that the peer has proved it holds. Secrets can be rotated.
	secretID atomic.Pointer[[clusterIDBytes]byte]

	checkedAddr atomic.Pointer[netip.AddrPort] // remoteAddr, as closeConnsLeftBehind last saw it

	lastStreamClosed chan struct{} // signaled when the last open stream closes
	// peerHeartbeat is signaled when a heartbeat from the peer confirms that our replies to its heartbeats arrive.
	peerHeartbeat    chan struct{}
	heartbeatAt      atomic.Int64 // when a heartbeat last proved that both directions work, in Unix nanoseconds
	initiatedStreams atomic.Int32 // open streams that this node initiated
	activeStreams    atomic.Int32 // streams from either side that this node has not closed
	openCalls        atomic.Int32 // open RPC streams; counted and limited only on the control connection with index 0
}

// priority returns the attributes that decide which of two connections with the same key is kept.
func (c *peerConn) priority() connPriority {
	return connPriority{boot: c.peer.Boot, outbound: c.outbound, dialSeq: c.dialSeq, tunneled: c.tunneled}
}

// isClosed reports whether either side has closed the connection.
func (c *peerConn) isClosed() bool { return c.quicConn.Context().Err() != nil }

func (c *peerConn) isOpenAndDirect() bool { return !c.tunneled && !c.isClosed() }

// remoteAddr returns the peer's current address on a direct connection. QUIC changes it only after the peer has
// responded at the new address (RFC 9000, section 9).
func (c *peerConn) remoteAddr() netip.AddrPort { return udpAddrPort(c.quicConn.RemoteAddr()) }

func (c *peerConn) close(code quic.ApplicationErrorCode, reason string) {
	_ = c.quicConn.CloseWithError(code, reason)
}

// open opens a stream and writes its first byte, the Kind, which selects the peer's handler. If the connection has no
// free streams, open blocks on the lowest-numbered control connections (connKey.blocksWhenFull). On all others it
// returns errConnFull, so that the caller can try the connection with the next index.
func (c *peerConn) open(ctx context.Context, k Kind) (*peerStream, error) {
	// The control connection with index 0 is the primary one. RPC calls may use only half of its streams, so that they
	// cannot crowd out other control traffic.
	if k == KindCall && c.key.index == 0 {
		return c.openPrimaryCall(ctx)
	}
	return c.openStream(ctx, k)
}

func (c *peerConn) openStream(ctx context.Context, k Kind) (*peerStream, error) {
	if c.initiatedStreams.Add(1) > maxStreams && !c.key.blocksWhenFull() {
		c.initiatedStreams.Add(-1)
		return nil, errConnFull
	}
	q, err := c.openQUICStream(ctx)
	if err != nil {
		c.initiatedStreams.Add(-1)
		return nil, err
	}
	s := newPeerStream(c, q, true)
	if _, err := s.Write([]byte{byte(k)}); err != nil { // a single byte is buffered, so this never blocks
		_ = s.Close()
		return nil, err
	}
	return s, nil
}

func (c *peerConn) openQUICStream(ctx context.Context) (*quic.Stream, error) {
	if c.key.blocksWhenFull() {
		q, err := c.quicConn.OpenStreamSync(ctx)
		return q, translateStreamError(err)
	}
	q, err := c.quicConn.OpenStream()
	if _, full := errors.AsType[*quic.StreamLimitReachedError](err); full {
		return nil, errConnFull
	}
	return q, translateStreamError(err)
}

// drainPollInterval is how often a draining connection checks for open streams. It closes after two consecutive
// checks without any, which leaves time for a stream that the peer was just opening.
const drainPollInterval = time.Second

// drain waits until the connection has no open streams, and then closes it.
func (c *peerConn) drain(ctx context.Context) {
	tick := time.NewTicker(drainPollInterval)
	defer tick.Stop()
	for idlePolls := 0; idlePolls < 2; {
		select {
		case <-tick.C:
		case <-c.quicConn.Context().Done():
			return
		case <-ctx.Done():
			return
		}
		if idlePolls++; c.activeStreams.Load() > 0 {
			idlePolls = 0
		}
	}
	c.close(codeRetired, "another connection took its place")
}

// unusedConnTimeout is how long a connection without streams remains available. Its keep-alives during this time
// cost about as much as a new handshake. Without this limit, every node would eventually be connected to every
// other.
const unusedConnTimeout = 20 * time.Second

// closeWhenUnused drains a connection that has had no streams for unusedConnTimeout. The peer runs the same timer, and
// stops using the connection at about the same time. It therefore opens no stream just as the connection closes.
func (m *Mux) closeWhenUnused(ctx context.Context, c *peerConn) {
	for unused := time.NewTimer(unusedConnTimeout); ; {
		select {
		case <-c.lastStreamClosed:
			unused.Reset(unusedConnTimeout)
		case <-unused.C:
			if c.activeStreams.Load() == 0 {
				m.conns.markDraining(c)
				c.drain(ctx)
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// sourcePinner is a socket that can send to a peer from the local address that the peer has dialed.
type sourcePinner interface {
	pinSource(remote netip.AddrPort, local netip.Addr)
	unpinSource(remote netip.AddrPort)
}

// serveConn accepts streams until the connection is closed or ctx is done. It then closes the connection and
// removes it from the table.
func (m *Mux) serveConn(ctx context.Context, c *peerConn) {
	log := m.cfg.Log.With("peer", c.peer.ID, "addr", c.peer.Addr, "class", c.key.class.alpn(), "index", c.key.index)
	log.Debug("connection up", "boot", c.peer.Boot, "epoch", c.peer.Epoch, "dialled", c.outbound)
	ctx, cancel := context.WithCancelCause(ctx)
	if socket, ok := m.transport.Conn.(sourcePinner); ok && !c.tunneled {
		remote := c.remoteAddr()
		if !c.outbound {
			socket.pinSource(remote, udpAddrPort(c.quicConn.LocalAddr()).Addr())
		}
		defer func() {
			if addr, isConnected := m.conns.observedAddr(c.peer.ID); !isConnected || addr != remote {
				socket.unpinSource(remote)
			}
		}()
	}
	defer m.conns.remove(c)
	m.group.Go(func() { m.closeWhenUnused(ctx, c) }) // stopped by cancel
	for {
		q, err := c.quicConn.AcceptStream(ctx)
		if err != nil {
			log.Debug("connection gone", "err", err)
			cancel(fmt.Errorf("%w: %w", ErrLost, err))
			c.close(codeShutdown, "the node stops") // if it is already closed, the earlier code stands
			return
		}
		m.closeConnsLeftBehind(c.peer.ID)
		s := newPeerStream(c, q, false)
		m.group.Go(func() { m.serveStream(ctx, s) }) // the handler returns when ctx or the stream ends
	}
}

// serveStream reads the kind byte of an accepted stream, and runs the handler for that kind.
func (m *Mux) serveStream(ctx context.Context, s *peerStream) {
	defer s.Close()
	var kindByte [1]byte
	// The first byte gets the same timeout as a HELLO. Slack returns extra time while this machine is overloaded.
	_ = s.SetReadDeadline(time.Now().Add(helloTimeout + m.cfg.Slack()))
	if _, err := s.Read(kindByte[:]); err != nil {
		s.Reset()
		return
	}
	k := Kind(kindByte[0])
	if k == kindProof { // after a rotation of the secret, the peer requests proof that we hold the new one
		m.respondToChallenge(s)
		return
	}
	h := m.handlers[k]
	if h == nil || k.class() != s.conn.key.class {
		m.cfg.Log.Debug("stream rejected", "peer", s.conn.peer.ID, "kind", byte(k), "class", s.conn.key.class.alpn())
		s.resetWith(streamNoHandler)
		return
	}
	_ = s.SetReadDeadline(time.Time{})
	h(ctx, s.conn.peer, s)
}

// openLocal opens a stream to this node itself. It creates an in-memory pipe, and passes the other end to the local
// handler.
func (m *Mux) openLocal(ctx context.Context, k Kind) (net.Conn, error) {
	h := m.handlers[k]
	if h == nil {
		return nil, fmt.Errorf("open stream %d to ourselves: %w", k, ErrNoHandler)
	}
	client, server := net.Pipe()
	handoff := make(chan any, 1)
	err := m.submitTask(ctx, func(ctx context.Context) {
		stop := context.AfterFunc(ctx, func() { server.Close() })
		defer stop()
		defer server.Close()
		h(ctx, m.localPeer(), localStream{server, handoff})
	})
	if err != nil {
		return nil, fmt.Errorf("open stream %d to ourselves: %w", k, err)
	}
	return localStream{client, handoff}, nil
}
