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

	"weir/topology"
)

// class is a sort of connection; each has an ALPN of its own.
type class byte

const (
	classCtl  class = iota // small things that must not wait
	classData              // links
)

func (c class) alpn() string {
	if c == classCtl {
		return "weir-ctl/1"
	}
	return "weir-data/1"
}

// indexMax is how many connections of the data class two nodes may have: 512 links each way,
// twice what the layout plans for one edge.
const indexMax = 8

// connsMax is how many connections one start of a node may have with us: each place once, and once
// more while the one that lost it drains.
const connsMax = 2 * (indexMax + ctlIndexMax)

// Windows of flow control, in bytes, and the streams that follow from them. Their bounds are fixed at the
// handshake, and the same for both classes, because a server must choose them before it knows the
// ALPN.
const (
	// streamWindow lets one stream run at full speed on a LAN: 512 KiB measured 100 %, 256 KiB 93 %. It is also what
	// a stalled stream pins at its receiver.
	streamWindow = 512 << 10
	// streamWindowMax is how far QUIC widens the window of a stream that is read faster than its round trip refills it. A link has a
	// window of its own within this one, which the receiver takes from its memory (stream/inflow.go).
	streamWindowMax = 32 << 20
	// streamsMax is how many streams each side may open on one connection.
	streamsMax = 64
	// connWindow holds all streams of a side at their fullest, and leaves room for what comes back on those of the
	// other side. So unread data never delays another stream.
	connWindow = 2 * streamsMax * streamWindowMax
)

// Times of a connection.
const (
	idleMax      = 10 * time.Second // heartbeats notice earlier; this ends connections without heartbeats
	keepAlive    = idleMax / 2      // the most that quic-go takes; it repeats one that is lost
	handshakeMax = 3 * time.Second  // some round trips on a bad path
)

// packetBytes is how long a QUIC packet is at most, in bytes, but on loopback: the least that QUIC asks of a path (RFC
// 9000, section 14). A VPN often carries no more than 1280 with IP and UDP, and a path that carries less than its ends
// believe tells nobody. Packets do not grow by discovery: a path whose MTU shrinks later kills a connection.
const packetBytes = 1200

func quicConfig() *quic.Config {
	return &quic.Config{
		HandshakeIdleTimeout:           handshakeMax,
		MaxIdleTimeout:                 idleMax,
		KeepAlivePeriod:                keepAlive,
		InitialStreamReceiveWindow:     streamWindow,
		MaxStreamReceiveWindow:         streamWindowMax,
		InitialConnectionReceiveWindow: connWindow,
		MaxConnectionReceiveWindow:     connWindow,
		MaxIncomingStreams:             streamsMax + 1, // and the HELLO, which may end a little late
		MaxIncomingUniStreams:          -1,
		InitialPacketSize:              packetBytes,
		DisablePathMTUDiscovery:        true,
	}
}

// quicConfigFor is the config of a connection with a peer at addr. On loopback packets grow to the most that quic-go
// makes, 1452 bytes: a link costs 5 % less CPU than with 1280.
func (m *Mux) quicConfigFor(addr net.Addr) *quic.Config {
	c := quicConfig()
	c.DisablePathMTUDiscovery = m.narrow.Load() || !isLoopback(addr)
	c.HandshakeIdleTimeout += m.cfg.Slack()
	return c
}

// Narrow is told that full packets to a peer at addr seem to be lost. On loopback packets were larger than elsewhere. From
// now on they are not, and the peer's connections are closed, so that new ones are dialled. The address decides, not a
// connection: the peer may have closed all of them a moment ago, for the same reason.
func (m *Mux) Narrow(id topology.NodeID, addr string) {
	if ap, err := netip.ParseAddrPort(addr); err != nil || !ap.Addr().Unmap().IsLoopback() || m.narrow.Swap(true) {
		return
	}
	m.cfg.Log.Warn("loopback loses large packets, smaller ones are sent from now on", "bytes", packetBytes)
	for _, c := range m.table.of(id, 0) {
		c.close(codeRetired, "large packets are lost")
	}
}

func isLoopback(addr net.Addr) bool {
	udp, ok := addr.(*net.UDPAddr)
	return ok && udp.IP.IsLoopback()
}

// PathBytesMin is the least that a path to an address must carry, in bytes, with the headers of UDP, 8 bytes, and
// IP, 20 or 40.
func PathBytesMin(addr string) int {
	if ap, err := netip.ParseAddrPort(addr); err == nil && ap.Addr().Unmap().Is6() {
		return packetBytes + 48
	}
	return packetBytes + 28
}

// conn is one connection that has said HELLO.
type conn struct {
	// constant
	q       *quic.Conn
	place   place
	peer    Peer
	ours    bool   // dialled by us
	serial  uint64 // of the dial
	logID   uint64 // of the peer
	dialled string // the address as the caller wrote it; "" if the peer dialled

	secret atomic.Pointer[[clusterBytes]byte] // the name of the last secret that the peer has proved

	used   chan struct{} // a flag: its last stream has ended
	beaten chan struct{} // a flag: the peer beats us and hears our answers
	opened atomic.Int32  // streams opened here and not closed
	active atomic.Int32  // streams of both sides not closed here
	calls  atomic.Int32  // see openCall
}

func (c *conn) origin() origin { return origin{boot: c.peer.Boot, ours: c.ours, serial: c.serial} }

// gone reports whether either side has closed the connection.
func (c *conn) gone() bool { return c.q.Context().Err() != nil }

func (c *conn) close(code quic.ApplicationErrorCode, why string) { _ = c.q.CloseWithError(code, why) }

// open opens a stream and writes its kind. If the connection is full, it waits or returns errFull: see place.waits.
func (c *conn) open(ctx context.Context, k Kind) (*stream, error) {
	if k == KindCall && c.place.index == 0 {
		return c.openCall(ctx)
	}
	return c.openStream(ctx, k)
}

func (c *conn) openStream(ctx context.Context, k Kind) (*stream, error) {
	if c.opened.Add(1) > streamsMax && !c.place.waits() {
		c.opened.Add(-1)
		return nil, errFull
	}
	q, err := c.openQUIC(ctx)
	if err != nil {
		c.opened.Add(-1)
		return nil, err
	}
	s := newStream(c, q, true)
	if _, err := s.Write([]byte{byte(k)}); err != nil { // one byte is buffered: it never blocks
		_ = s.Close()
		return nil, err
	}
	return s, nil
}

func (c *conn) openQUIC(ctx context.Context) (*quic.Stream, error) {
	if c.place.waits() {
		q, err := c.q.OpenStreamSync(ctx)
		return q, streamError(err)
	}
	q, err := c.q.OpenStream()
	if _, full := errors.AsType[*quic.StreamLimitReachedError](err); full {
		return nil, errFull
	}
	return q, streamError(err)
}

// drainTick is how often a connection that lost its place looks whether its last stream has
// ended. It closes after two looks without one, so that a stream the peer was opening arrives.
const drainTick = time.Second

// drain closes a connection once it is unused.
func (c *conn) drain(ctx context.Context) {
	tick := time.NewTicker(drainTick)
	defer tick.Stop()
	for idle := 0; idle < 2; {
		select {
		case <-tick.C:
		case <-c.q.Context().Done():
			return
		case <-ctx.Done():
			return
		}
		if idle++; c.active.Load() > 0 {
			idle = 0
		}
	}
	c.close(codeRetired, "another connection took its place")
}

// unusedMax is how long a connection without streams keeps its place. Its keep-alives cost about as much in this time as a new
// handshake. Without this limit each node would in time have a connection with every other.
const unusedMax = 20 * time.Second

// retireUnused drains a connection that had no stream for unusedMax. The peer does so at the same time, so it opens no stream on a
// connection that is about to close.
func (m *Mux) retireUnused(ctx context.Context, c *conn) {
	for unused := time.NewTimer(unusedMax); ; {
		select {
		case <-c.used:
			unused.Reset(unusedMax)
		case <-unused.C:
			if c.active.Load() == 0 {
				m.table.unseat(c)
				c.drain(ctx)
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// serve accepts the streams of a connection until it is closed or ctx is done, and closes it.
func (m *Mux) serve(ctx context.Context, c *conn) {
	log := m.cfg.Log.With("peer", c.peer.ID, "addr", c.peer.Addr, "class", c.place.class.alpn(), "index", c.place.index)
	log.Debug("connection up", "boot", c.peer.Boot, "epoch", c.peer.Epoch, "dialled", c.ours)
	ctx, cancel := context.WithCancelCause(ctx)
	defer m.table.remove(c)
	m.group.Go(func() { m.retireUnused(ctx, c) }) // ended by cancel
	for {
		q, err := c.q.AcceptStream(ctx)
		if err != nil {
			log.Debug("connection gone", "err", err)
			cancel(fmt.Errorf("%w: %w", ErrLost, err))
			c.close(codeBye, "the node stops") // unless it is closed, with the code it was closed with
			return
		}
		s := newStream(c, q, false)
		m.group.Go(func() { m.serveStream(ctx, s) }) // ends with the handler, which ends with ctx or the stream
	}
}

// serveStream reads the kind of a stream and runs its handler.
func (m *Mux) serveStream(ctx context.Context, s *stream) {
	defer s.Close()
	var first [1]byte
	_ = s.SetReadDeadline(time.Now().Add(helloMax + m.cfg.Slack()))
	if _, err := s.Read(first[:]); err != nil {
		s.Reset()
		return
	}
	k := Kind(first[0])
	if k == kindProof {
		m.prove(s)
		return
	}
	h := m.handlers[k]
	if h == nil || k.class() != s.c.place.class {
		m.cfg.Log.Debug("stream refused", "peer", s.c.peer.ID, "kind", byte(k), "class", s.c.place.class.alpn())
		s.resetWith(streamNoHandler)
		return
	}
	_ = s.SetReadDeadline(time.Time{})
	h(ctx, s.c.peer, s)
}

// openLocal makes an in-memory pair whose other end goes to our own handler.
func (m *Mux) openLocal(ctx context.Context, k Kind) (net.Conn, error) {
	h := m.handlers[k]
	if h == nil {
		return nil, fmt.Errorf("open stream %d to ourselves: %w", k, ErrNoHandler)
	}
	here, there := net.Pipe()
	err := m.post(ctx, func(ctx context.Context) {
		stop := context.AfterFunc(ctx, func() { there.Close() })
		defer stop()
		defer there.Close()
		h(ctx, m.self(), local{there})
	})
	if err != nil {
		return nil, fmt.Errorf("open stream %d to ourselves: %w", k, err)
	}
	return local{here}, nil
}
