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

// greetingsMax is how many accepted connections may be at their HELLO at once. All have shown a
// certificate of the cluster; more than quic-go's queue of 32 wait there or are refused.
const greetingsMax = 64

// openRemote opens a stream over a live connection or a new one.
func (m *Mux) openRemote(ctx context.Context, id topology.NodeID, addr string, k Kind) (*stream, error) {
	return m.openFrom(ctx, target{id: id, addr: addr, class: k.class()}, k)
}

// openFrom opens a stream over a connection, and over the next of its class if that is full.
func (m *Mux) openFrom(ctx context.Context, to target, k Kind) (*stream, error) {
	for retried := false; ; {
		c, err := m.connect(ctx, to)
		if err != nil {
			return nil, err
		}
		s, err := c.open(ctx, k)
		switch {
		case err == nil:
			return s, nil
		case errors.Is(err, errFull):
			if to.index++; to.index == indexMax {
				return nil, ErrTooManyLinks
			} else if to.class == classCtl && to.index == ctlIndexMax {
				return nil, ErrTooManyCalls
			}
			to.id = c.peer.ID
		case errors.Is(err, ErrLost) && !retried: // it died between our look and our use
			retried = true
			select {
			case <-c.q.Context().Done(): // its streams hear of that a little earlier
			case <-ctx.Done():
				return nil, err
			}
		default:
			return nil, err
		}
	}
}

// connect returns a live connection, and dials where there is none. Callers that want the same connection share one dial.
func (m *Mux) connect(ctx context.Context, to target) (*conn, error) {
	for {
		c, d, mine := m.table.begin(to)
		if c != nil {
			return c, nil
		}
		if mine {
			err := m.post(ctx, func(ctx context.Context) {
				c, err := m.dial(ctx, to)
				m.table.end(to, d, c, err)
			})
			if err != nil {
				m.table.end(to, d, nil, errAbandoned)
				return nil, err
			}
		}
		select {
		case <-d.met: // The address may be that of the peer's last start, where nobody answers.
			c = m.table.find(to)
		case <-d.done:
		case <-ctx.Done():
		}
		if c != nil {
			return c, nil
		}
		if err := wait.For(ctx, d.done); err != nil {
			return nil, err
		}
		switch {
		case d.err == nil:
			return d.c, nil
		case errors.Is(d.err, errAbandoned):
			continue
		}
		if c := m.table.find(to); c != nil { // the peer has dialled us meanwhile
			return c, nil
		}
		return nil, d.err
	}
}

// dial makes a connection and gives it its place. It returns the connection that has the place then, which may be another.
func (m *Mux) dial(ctx context.Context, to target) (*conn, error) {
	addrs, err := lookUp(ctx, to.addr)
	if err != nil {
		return nil, err
	}
	c, err := m.dialAny(ctx, to, addrs)
	if err != nil && ctx.Err() != nil {
		return nil, ErrClosed
	}
	if err != nil {
		return nil, err
	}
	if won := m.table.find(target{id: c.peer.ID, class: to.class, index: to.index}); won != nil {
		return won, nil
	}
	return c, nil
}

// shakeHands makes a QUIC connection with an address.
func (m *Mux) shakeHands(ctx context.Context, to target, addr *net.UDPAddr) (*quic.Conn, error) {
	t := m.trust.Load()
	conf := t.client.Clone()
	conf.NextProtos = append([]string{to.class.alpn()}, conf.NextProtos...)
	ctx, cancel := context.WithTimeout(ctx, handshakeMax+m.cfg.Slack())
	defer cancel()
	q, err := m.tr.Dial(ctx, addr, conf, m.quicConfigFor(addr))
	if err == nil {
		return q, nil
	}
	if t.retiredBy(err) && t == m.trust.Load() {
		wait.Notify(m.lockedOut)
		return nil, ErrOldSecret
	}
	if err = dialError(err); errors.Is(err, ErrOtherCluster) {
		err = fmt.Errorf("%w, cluster %s here", err, m.ClusterID())
	}
	return nil, err
}

// introduce says HELLO over a connection whose handshake is done, and gives it its place.
func (m *Mux) introduce(ctx context.Context, h handshaken, to target) (c *conn, err error) {
	if err = h.err; err == nil {
		if c, err = m.greet(ctx, h.q, to); err == nil {
			err = m.register(ctx, c)
		} else if errors.Is(err, ErrOldBoot) && m.oldBoot.extend(time.Now()) > supersededAfter {
			wait.Notify(m.superseded)
		}
	}
	if err == nil {
		return c, nil
	}
	m.turnedAway(h.addr.String(), err)
	if h.q != nil {
		_ = h.q.CloseWithError(refusal(err), err.Error())
	}
	return nil, err
}

// greet is the dialler's side of the HELLO.
func (m *Mux) greet(ctx context.Context, q *quic.Conn, to target) (*conn, error) {
	certified, cert, err := whose(q.ConnectionState().TLS)
	switch {
	case err != nil:
		return nil, err
	case to.id != "" && certified != to.id: // also at our own address: a dead node may have had it before
		return nil, fmt.Errorf("%w: %s", ErrNotPeer, certified)
	case certified == m.cfg.ID && m.ours(cert):
		return nil, errSelf
	}
	cluster, err := m.trust.Load().signer(q.ConnectionState().TLS)
	if err != nil {
		return nil, err
	}
	s, err := q.OpenStream()
	if err != nil {
		return nil, dialError(err)
	}
	_ = s.SetDeadline(time.Now().Add(helloMax + m.cfg.Slack()))
	stop := context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	ours := m.hello(cluster, to.index, m.serial.Add(1))
	if _, err := s.Write(ours.append([]byte{byte(KindHello)})); err != nil {
		return nil, dialError(err)
	}
	_ = s.Close()
	theirs, err := readHello(s)
	s.CancelRead(streamClosed)
	if err != nil {
		return nil, dialError(err)
	}
	if err := match(ours, theirs, certified); err != nil {
		return nil, err
	}
	return newConn(q, theirs, to.class, ours.serial, to.addr), nil
}

// accept takes connections until ctx is done (nil) or the socket fails.
func (m *Mux) accept(ctx context.Context, ln *quic.Listener) error {
	places := make(chan struct{}, greetingsMax) // a semaphore
	for {
		if wait.Acquire(ctx, places) != nil {
			return nil
		}
		q, err := ln.Accept(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("accept on %s: %w", m.cfg.Conn.LocalAddr(), err)
		}
		m.group.Go(func() { // ends after helloMax at the latest
			defer func() { <-places }()
			m.welcome(ctx, q)
		})
	}
}

// welcome is the acceptor's side of the HELLO; it closes what it does not register.
func (m *Mux) welcome(ctx context.Context, q *quic.Conn) {
	if done, ok := q.Context().Value(handshake{}).(func()); ok {
		done()
	}
	err := m.answer(ctx, q)
	switch e, remote := errors.AsType[*quic.ApplicationError](err); {
	case err == nil:
		return
	case ctx.Err() != nil:
		_ = q.CloseWithError(codeBye, "the node stops")
		return
	case remote && e.Remote:
		m.cfg.Log.Debug("connection closed before its HELLO", "addr", q.RemoteAddr().String(), "err", err)
	default:
		m.refused(q.RemoteAddr().String(), err)
	}
	_ = q.CloseWithError(refusal(err), err.Error())
}

func (m *Mux) answer(ctx context.Context, q *quic.Conn) error {
	ctxHello, cancel := context.WithTimeout(ctx, helloMax+m.cfg.Slack())
	defer cancel()
	s, err := q.AcceptStream(ctxHello)
	if err != nil {
		return helloError(err)
	}
	_ = s.SetDeadline(time.Now().Add(helloMax + m.cfg.Slack()))
	stop := context.AfterFunc(ctx, func() { _ = s.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	var kind [1]byte
	if _, err := s.Read(kind[:]); err != nil {
		return helloError(err)
	}
	if Kind(kind[0]) != KindHello {
		return fmt.Errorf("%w: the first stream has kind %d", ErrProtocol, kind[0])
	}
	theirs, err := readHello(s)
	if err != nil {
		return helloError(err)
	}
	state := q.ConnectionState().TLS
	certified, _, err := whose(state)
	if err != nil {
		return err
	}
	cluster, err := m.trust.Load().signer(state)
	if err != nil {
		return err
	}
	ours := m.hello(cluster, theirs.index, theirs.serial)
	if err := match(ours, theirs, certified); err != nil {
		return err
	}
	cl := classData
	if state.NegotiatedProtocol == classCtl.alpn() {
		cl = classCtl
	}
	c := newConn(q, theirs, cl, theirs.serial, "")
	// The answer comes after the place: when the dialler has it, both know of the connection.
	if err := m.register(ctx, c); err != nil {
		return err
	}
	if _, err := s.Write(ours.append(nil)); err != nil {
		return helloError(err)
	}
	s.CancelRead(streamClosed)
	_ = s.Close() // an error says that the dialler has read the answer, and wants no more
	return nil
}

// newConn is a connection as the peer's HELLO describes it; dialled is "" if the peer dialled.
func newConn(q *quic.Conn, theirs hello, cl class, serial uint64, dialled string) *conn {
	c := &conn{
		logID:   theirs.logID,
		q:       q,
		place:   place{theirs.id, cl, theirs.index},
		peer:    Peer{ID: theirs.id, Boot: theirs.boot, Addr: q.RemoteAddr().String(), Epoch: theirs.epoch},
		ours:    dialled != "",
		serial:  serial,
		dialled: dialled,
		beaten:  make(chan struct{}, 1),
		used:    make(chan struct{}, 1),
	}
	c.secret.Store(&theirs.cluster)
	return c
}

// register gives a connection its place and serves it; the one that lost is closed or drained.
func (m *Mux) register(ctx context.Context, c *conn) error {
	closing, draining, err := m.table.add(c)
	if err != nil {
		return err
	}
	if m.trust.Load().named(*c.secret.Load()) == nil { // it was dropped during the HELLO, and Challenge may have looked before the add
		m.table.remove(c)
		return ErrOtherCluster
	}
	for _, earlier := range closing {
		m.sometimes("a later start of a peer connects")
		earlier.close(codeSuperseded, "a later start of this node connected")
	}
	if draining != nil {
		m.sometimes("two nodes dial each other at once")
		m.group.Go(func() { draining.drain(ctx) }) // ends with its connection or ctx
	}
	m.group.Go(func() { m.serve(ctx, c) }) // ends with the connection
	return nil
}

// handshake is the key under which a stranger's connection carries the end of its handshake:
// quic-go gives no other way to pass it.
type handshake struct{}

// countHandshake counts a stranger's handshake until it is accepted or gone. One that fails is
// nowhere else to be seen.
func (m *Mux) countHandshake(ctx context.Context, info *quic.ClientInfo) (context.Context, error) {
	if !m.crowd.enter(info.RemoteAddr) {
		return nil, errors.New("too many handshakes at once")
	}
	done := sync.OnceFunc(func() { m.crowd.leave(info.RemoteAddr) })
	stop := context.AfterFunc(ctx, func() {
		done()
		// ErrNotPeer only says that the dialler looks for a node that had this address.
		if err := dialError(context.Cause(ctx)); reasonOf(err) != nil && !errors.Is(err, ErrNotPeer) {
			m.refused(info.RemoteAddr.String(), err)
		}
	})
	return context.WithValue(ctx, handshake{}, func() { stop(); done() }), nil
}
