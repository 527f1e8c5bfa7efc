package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// packetsWaiting is how many packets may wait for memberlist, 300 KiB at most. That is enough for 200 nodes that join
	// at once. More packets are dropped.
	packetsWaiting = 256
	// streamsAtOnce is how many streams of peers are served at once, which limits the memory that peers can use.
	streamsAtOnce = 4
	// streamBytesMax is the most that is read from one stream, in bytes: the state of membersMax members.
	streamBytesMax = 4 << 20
	// streamWait is how long it may take to open a stream, to wait until it is served, and to serve it.
	streamWait = 3 * time.Second
)

var errStreamLong = fmt.Errorf("the stream has more than %d bytes", streamBytesMax)

// transport connects memberlist with Net.
type transport struct {
	net     Net
	seals   atomic.Pointer[seals]
	self    netip.AddrPort
	packets chan *memberlist.Packet
	streams chan net.Conn
	turns   chan struct{} // length streamsAtOnce: one for each stream being served
	done    chan struct{} // closed by close

	// dialContext is set before memberlist starts, because memberlist dials without a context.
	dialContext func(time.Duration) (context.Context, context.CancelFunc)

	mu     sync.Mutex
	open   map[*stream]struct{}
	closed bool
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

func newTransport(n Net, s seal, self netip.AddrPort) *transport {
	t := &transport{
		net: n, self: self,
		packets: make(chan *memberlist.Packet, packetsWaiting),
		streams: make(chan net.Conn),
		turns:   make(chan struct{}, streamsAtOnce),
		done:    make(chan struct{}),
		open:    make(map[*stream]struct{}),
	}
	t.seals.Store(&seals{s})
	return t
}

// dialing ends all dials when ctx is done.
func (t *transport) dialing(ctx context.Context) {
	t.dialContext = func(d time.Duration) (context.Context, context.CancelFunc) {
		return context.WithTimeout(ctx, d)
	}
}

// close ends all streams, and takes no more packets and streams.
func (t *transport) close() {
	t.closeStreams()
	close(t.done)
}

// closeStreams closes all streams, also later ones.
func (t *transport) closeStreams() {
	t.mu.Lock()
	t.closed = true
	open := t.open
	t.open = make(map[*stream]struct{})
	t.mu.Unlock()
	for s := range open {
		s.Conn.Close()
	}
}

func (t *transport) handlePacket(b []byte, from net.Addr) {
	plain, err := t.seals.Load().open(b)
	if err != nil {
		return // not logged, because anybody can send packets
	}
	select {
	case t.packets <- &memberlist.Packet{Buf: plain, From: from, Timestamp: time.Now()}:
	default:
	}
}

func (t *transport) handleStream(c net.Conn) {
	late := time.NewTimer(streamWait)
	defer late.Stop()
	select {
	case t.turns <- struct{}{}:
	case <-late.C:
		c.Close()
		return
	case <-t.done:
		c.Close()
		return
	}
	defer func() { <-t.turns }()
	s := t.track(c)
	defer s.Close()
	select {
	case t.streams <- s:
	case <-late.C:
		return
	case <-t.done:
		return
	}
	select {
	case <-s.closed: // memberlist closes every stream and has its own deadline
	case <-t.done:
	}
}

func (t *transport) track(c net.Conn) *stream {
	s := &stream{Conn: c, left: streamBytesMax, transport: t, closed: make(chan struct{})}
	t.mu.Lock()
	t.open[s] = struct{}{}
	closed := t.closed
	t.mu.Unlock()
	if closed {
		c.Close()
	}
	return s
}

// FinalAdvertiseAddr returns this node's address.
func (t *transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.self.Addr().AsSlice(), int(t.self.Port()), nil
}

func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	if err := t.net.Send((*t.seals.Load())[0].close(b), addr); err != nil {
		return time.Time{}, fmt.Errorf("send gossip to %s: %w", addr, err)
	}
	return time.Now(), nil
}

func (t *transport) DialTimeout(addr string, d time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, d)
}

func (t *transport) DialAddressTimeout(a memberlist.Address, d time.Duration) (net.Conn, error) {
	ctx, cancel := t.dialContext(d)
	defer cancel()
	c, err := t.net.Open(ctx, idOf(a.Name), a.Addr)
	if err != nil {
		return nil, fmt.Errorf("open gossip stream to %s: %w", a.Addr, err)
	}
	return t.track(c), nil
}

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }

// Shutdown does nothing. Run closes the transport after memberlist has ended.
func (t *transport) Shutdown() error { return nil }

// stream reads at most left bytes, and no compressed message. Close may be called concurrently, Read may not.
type stream struct {
	net.Conn
	left      int
	begun     bool
	transport *transport
	once      sync.Once
	closed    chan struct{} // closed by Close
}

func (s *stream) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if s.left == 0 {
		return 0, errStreamLong
	}
	n, err := s.Conn.Read(p[:min(len(p), s.left)])
	if n > 0 && !s.begun && p[0] == typeCompress {
		return 0, errors.Join(errCompressed, s.Close())
	}
	s.begun = s.begun || n > 0
	s.left -= n
	return n, err
}

func (s *stream) Close() error {
	err := s.Conn.Close()
	s.once.Do(func() {
		s.transport.mu.Lock()
		delete(s.transport.open, s)
		s.transport.mu.Unlock()
		close(s.closed)
	})
	return err
}
