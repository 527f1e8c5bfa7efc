package mux

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"weir/internal/base/wait"
	"weir/topology"
)

// maxPendingHellos is how many accepted connections may concurrently be exchanging HELLO messages, with which two nodes
// identify themselves after the QUIC handshake. All of them have presented a certificate of the cluster. Further
// connections wait in quic-go's accept queue, and are rejected once that has 32 entries.
const maxPendingHellos = 64

// openRemote opens a stream to another node. kind selects the handler for the stream at that node.
//
// Two nodes have separate connections for two classes of traffic: small control messages, and bulk data. A connection
// carries a limited number of streams, so a class may have several connections, which are numbered by an index.
//
// openRemote reuses an open connection if there is one. Otherwise it sets one up in three steps:
//
//  1. A QUIC handshake authenticates both ends, with certificates derived from the cluster secret (dialQUIC).
//  2. The two ends exchange and validate HELLO messages, which identify the nodes (sendHello, respondToHello).
//  3. Each end adds the connection to its table (register). If the nodes have dialed each other simultaneously, the table
//     keeps one of the two duplicates.
func (m *Mux) openRemote(ctx context.Context, id topology.NodeID, addr string, kind Kind) (*peerStream, error) {
	return m.openOnFreeConn(ctx, dialTarget{id: id, addr: addr, class: kind.class()}, kind)
}

// openOnFreeConn opens a stream on the connection that target names. If that connection has reached its limit of streams,
// it moves on to the next index of the same class.
func (m *Mux) openOnFreeConn(ctx context.Context, target dialTarget, kind Kind) (*peerStream, error) {
	for retried := false; ; {
		c, err := m.connect(ctx, target)
		if err != nil {
			return nil, err
		}
		s, err := c.open(ctx, kind)
		switch {
		case err == nil:
			return s, nil
		case errors.Is(err, errConnFull):
			// Try the next connection to the same peer, unless its class has no more.
			if target.index++; target.index == maxDataConns {
				return nil, ErrTooManyLinks
			} else if target.class == classControl && target.index == maxControlConns {
				return nil, ErrTooManyCalls
			}
			target.id = c.peer.ID // The caller may have known only the peer's address.
		case errors.Is(err, ErrLost) && !retried: // the connection closed between lookup and use
			retried = true
			// Streams report the failure slightly before the connection does.
			if wait.For(ctx, c.quicConn.Context().Done()) != nil {
				return nil, err
			}
		default:
			return nil, err
		}
	}
}

// connect returns an open connection to the target, and dials one if there is none. Concurrent callers with the
// same target share one dial.
func (m *Mux) connect(ctx context.Context, target dialTarget) (*peerConn, error) {
	for {
		c, pending, mustDial := m.conns.findOrStartDial(target)
		if c != nil {
			return c, nil
		}
		if mustDial {
			err := m.submitTask(ctx, func(ctx context.Context) {
				c, err := m.dial(ctx, target)
				m.conns.finishDial(target, pending, c, err)
			})
			if err != nil {
				m.conns.finishDial(target, pending, nil, errDialAbandoned)
				return nil, err
			}
		}
		select {
		// A connection for the target exists now. The peer may have dialed us, while we dial the dead address of its previous
		// incarnation.
		case <-pending.connAdded:
			c = m.conns.find(target)
		case <-pending.done:
		case <-ctx.Done():
		}
		if c != nil {
			return c, nil
		}
		if err := wait.For(ctx, pending.done); err != nil {
			return nil, err
		}
		switch {
		case pending.err == nil:
			return pending.conn, nil
		case errors.Is(pending.err, errDialAbandoned):
			continue
		}
		if c := m.conns.find(target); c != nil { // the peer has dialed us in the meantime
			return c, nil
		}
		return nil, pending.err
	}
}

// dial establishes and registers a connection. It returns the connection that is then current for the target, which
// is a different one if the new connection lost against a duplicate.
func (m *Mux) dial(ctx context.Context, target dialTarget) (*peerConn, error) {
	if target.addr == "" {
		target.addr = m.cfg.Directory.Addr(target.id)
	}
	var addrs []*net.UDPAddr
	if target.addr != "" || target.id == "" { // A known node may be reachable without an address.
		var err error
		if addrs, err = resolveAddresses(ctx, target.addr); err != nil {
			return nil, err
		}
	}
	c, err := m.dialAny(ctx, target, addrs)
	if err != nil && ctx.Err() != nil {
		return nil, ErrClosed
	}
	if err != nil {
		return nil, err
	}
	target.id = c.peer.ID
	if current := m.conns.find(target); current != nil {
		return current, nil
	}
	return c, nil
}

// dialQUIC performs the QUIC handshake with one address.
func (m *Mux) dialQUIC(ctx context.Context, target dialTarget, addr net.Addr) (*quic.Conn, error) {
	if err := m.knownWrongNode(target.id, addr); err != nil {
		return nil, err
	}
	secrets := m.secrets.Load()
	conf := secrets.clientConfig.Clone()
	conf.NextProtos = append([]string{target.class.alpn()}, conf.NextProtos...)
	// Slack is extra time for timeouts while this machine is overloaded.
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout+m.cfg.Slack())
	defer cancel()
	transport := m.transport
	if isTunneled(addr) {
		transport = m.tunnelTransport
	}
	q, err := transport.Dial(ctx, addr, conf, m.quicConfigFor(addr))
	if err == nil {
		return q, nil
	}
	// The cluster's secret can be rotated. If the cluster no longer accepts ours, and we have received no new one during the
	// dial, this node cannot rejoin.
	if secrets.isRetiredSecretError(err) && secrets == m.secrets.Load() {
		wait.Notify(m.secretRetired) // Tell the node that it is locked out of the cluster.
		return nil, ErrOldSecret
	}
	if err = translateDialError(err); errors.Is(err, ErrOtherCluster) {
		err = fmt.Errorf("%w, cluster %s here", err, m.ClusterID())
	}
	return nil, err
}

// completeDial exchanges HELLO messages after a successful handshake, and registers the connection. On any failure,
// it closes the connection with a code that gives the peer the reason.
func (m *Mux) completeDial(ctx context.Context, result handshakeResult, target dialTarget) (c *peerConn, err error) {
	if err = result.err; err == nil {
		if c, err = m.sendHello(ctx, result.quicConn, target); err == nil {
			err = m.register(ctx, c)
			// A peer responds with ErrOldBoot if it is connected to a newer incarnation of this node, which has superseded this
			// one. extend records such a response, and returns for how long they have kept coming.
		} else if errors.Is(err, ErrOldBoot) && m.supersededTimer.extend(time.Now()) > supersededDelay {
			// The responses have continued for supersededDelay, so the newer incarnation must be alive. Tell the node that it has
			// been replaced.
			wait.Notify(m.superseded)
		}
	}
	if err == nil {
		return c, nil
	}
	m.logDialRejection(result.addr.String(), err)
	if result.quicConn != nil {
		_ = result.quicConn.CloseWithError(rejectionCode(err), err.Error())
	}
	return nil, err
}

// sendHello is the dialer's side of the HELLO exchange. It checks the peer's certificate against the target, sends
// our HELLO, and validates the response.
func (m *Mux) sendHello(ctx context.Context, q *quic.Conn, target dialTarget) (*peerConn, error) {
	certID, cert, err := peerIdentity(q.ConnectionState().TLS)
	switch {
	case err != nil:
		return nil, err
	// Another node than the expected one has responded. That may even be this node, if it has the address of a dead one.
	case target.id != "" && certID != target.id:
		err := fmt.Errorf("%w: %s", ErrNotPeer, certID)
		m.wrongNodes.add(target.id, q.RemoteAddr(), err)
		return nil, err
	case certID == m.cfg.ID && m.isOwnCertificate(cert):
		return nil, errDialedSelf
	}
	secretID, err := m.secrets.Load().verifiedSecretID(q.ConnectionState().TLS)
	if err != nil {
		return nil, err
	}
	s, err := q.OpenStream()
	if err != nil {
		return nil, translateDialError(err)
	}
	_ = s.SetDeadline(time.Now().Add(helloTimeout + m.cfg.Slack()))
	stop := context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Unix(1, 0)) }) // a deadline in the past aborts blocked I/O
	defer stop()
	// dialSeq numbers this node's dials, so that both ends keep the later of two duplicate connections.
	local := m.localHello(secretID, target.index, m.dialSeq.Add(1))
	if _, err := s.Write(local.appendTo([]byte{byte(KindHello)})); err != nil {
		return nil, translateDialError(err)
	}
	_ = s.Close()
	remote, err := readHello(s)
	s.CancelRead(streamClosed) // stop reading the stream, with the code for a normal close
	if err != nil {
		return nil, translateDialError(err)
	}
	if err := validateHello(local, remote, certID); err != nil {
		return nil, err
	}
	c := newPeerConn(q, remote, target.class, local.dialSeq)
	c.outbound, c.dialedAddr = true, target.addr
	return c, nil
}

// acceptLoop accepts connections until ctx is done, when it returns nil, or until the socket fails.
func (m *Mux) acceptLoop(ctx context.Context, ln *quic.Listener) error {
	semaphore := make(chan struct{}, maxPendingHellos)
	for {
		if wait.Acquire(ctx, semaphore) != nil {
			return nil
		}
		q, err := ln.Accept(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept on %s: %w", m.cfg.Conn.LocalAddr(), err)
		}
		m.group.Go(func() { // bounded by helloTimeout
			defer func() { <-semaphore }()
			m.handleInbound(ctx, q)
		})
	}
}

// handleInbound runs the HELLO exchange on an accepted connection. If that fails, it logs the reason and closes the
// connection.
func (m *Mux) handleInbound(ctx context.Context, q *quic.Conn) {
	// admitHandshake has counted this connection among the handshakes in progress. The handshake is over, so stop counting
	// it.
	if done, ok := q.Context().Value(handshakeDoneKey{}).(func()); ok {
		done()
	}
	err := m.respondToHello(ctx, q)
	switch closeErr, isClose := errors.AsType[*quic.ApplicationError](err); {
	case err == nil:
		return
	case ctx.Err() != nil:
		_ = q.CloseWithError(codeShutdown, "the node stops")
		return
	case isClose && closeErr.Remote:
		m.cfg.Log.Debug("connection closed before its HELLO", "addr", q.RemoteAddr().String(), "err", err)
	default:
		m.logRejection(q.RemoteAddr().String(), err)
	}
	_ = q.CloseWithError(rejectionCode(err), err.Error())
}

// respondToHello is the acceptor's side of the HELLO exchange. It validates the dialer's HELLO, registers the
// connection, and sends our HELLO in response.
func (m *Mux) respondToHello(ctx context.Context, q *quic.Conn) error {
	helloCtx, cancel := context.WithTimeout(ctx, helloTimeout+m.cfg.Slack())
	defer cancel()
	s, err := q.AcceptStream(helloCtx)
	if err != nil {
		return translateHelloError(err)
	}
	_ = s.SetDeadline(time.Now().Add(helloTimeout + m.cfg.Slack()))
	stop := context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	var kind [1]byte
	if _, err := s.Read(kind[:]); err != nil {
		return translateHelloError(err)
	}
	if Kind(kind[0]) != KindHello {
		return fmt.Errorf("%w: the first stream has kind %d", ErrProtocol, kind[0])
	}
	remote, err := readHello(s)
	if err != nil {
		return translateHelloError(err)
	}
	state := q.ConnectionState().TLS
	certID, _, err := peerIdentity(state)
	if err != nil {
		return err
	}
	secretID, err := m.secrets.Load().verifiedSecretID(state)
	if err != nil {
		return err
	}
	local := m.localHello(secretID, remote.connIndex, remote.dialSeq)
	if err := validateHello(local, remote, certID); err != nil {
		return err
	}
	class := classData
	if state.NegotiatedProtocol == classControl.alpn() {
		class = classControl
	}
	c := newPeerConn(q, remote, class, remote.dialSeq)
	// Register before responding, so that both ends know the connection by the time the dialer has the response.
	if err := m.register(ctx, c); err != nil {
		return err
	}
	if _, err := s.Write(local.appendTo(nil)); err != nil {
		return translateHelloError(err)
	}
	s.CancelRead(streamClosed)
	_ = s.Close() // an error only means that the dialer has read the response and stopped reading
	return nil
}

// newPeerConn creates a connection from the peer's HELLO.
func newPeerConn(q *quic.Conn, remote helloMsg, class connClass, dialSeq uint64) *peerConn {
	c := &peerConn{
		logID:            remote.logID,
		quicConn:         q,
		key:              connKey{remote.nodeID, class, remote.connIndex},
		peer:             Peer{ID: remote.nodeID, Boot: remote.boot, Epoch: remote.epoch},
		tunneled:         isTunneled(q.RemoteAddr()),
		dialSeq:          dialSeq,
		peerHeartbeat:    make(chan struct{}, 1),
		lastStreamClosed: make(chan struct{}, 1),
	}
	if !c.tunneled {
		c.peer.Addr = q.RemoteAddr().String()
	}
	c.checkedAddr.Store(new(c.remoteAddr()))
	c.secretID.Store(&remote.clusterID) // The HELLO's cluster ID is derived from the peer's secret, and so identifies that secret.
	return c
}

// register adds a connection to the table and starts serving it. It closes connections to earlier incarnations of the
// peer. If there are now two connections for the same purpose, the table keeps one, and the other is closed once its
// streams have ended.
func (m *Mux) register(ctx context.Context, c *peerConn) error {
	if err := m.checkRelease(c.peer); err != nil {
		return err
	}
	obsolete, duplicate, err := m.conns.add(c)
	if err != nil {
		return err
	}
	// The secret may have been rotated out during the HELLO exchange. The connections that use the old secret are closed at
	// that point, but this one would have been missed if it was not in the table yet.
	if m.secrets.Load().keysFor(*c.secretID.Load()) == nil {
		m.conns.remove(c)
		return ErrOtherCluster
	}
	for _, earlier := range obsolete {
		m.reportRareBranch("a later start of a peer connects") // coverage hook for the simulator
		earlier.close(codeSuperseded, "a later start of this node connected")
	}
	if duplicate != nil {
		m.reportRareBranch("two nodes dial each other at once")
		m.group.Go(func() { duplicate.drain(ctx) }) // exits when the connection closes or ctx is done
	}
	if !c.tunneled {
		m.router.RetryDirect(c.peer.ID)
	}
	m.group.Go(func() { m.serveConn(ctx, c) }) // exits when the connection closes
	return nil
}

// handshakeDoneKey is the context key for the function that removes an inbound connection from the handshake limiter's
// count. The context is the only means that quic-go offers to pass it to the accept loop.
type handshakeDoneKey struct{}

// admitHandshake is quic-go's hook for new inbound connections. It counts the handshake in the limiter until the
// connection is accepted or closed. It also logs failed handshakes, which are visible nowhere else.
func (m *Mux) admitHandshake(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	if !m.handshakes.tryAcquire(info.RemoteAddr) {
		return nil, errors.New("too many handshakes at once")
	}
	done := sync.OnceFunc(func() { m.handshakes.release(info.RemoteAddr) })
	stop := context.AfterFunc(ctx, func() {
		done()
		// ErrNotPeer only means that the dialer was looking for a node that used to have this address.
		if err := translateDialError(context.Cause(ctx)); rejectionReason(err) != nil && !errors.Is(err, ErrNotPeer) {
			m.logRejection(info.RemoteAddr.String(), err)
		}
	})
	return context.WithValue(ctx, handshakeDoneKey{}, func() { stop(); done() }), nil
}
