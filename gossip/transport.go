package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"weir/topology"
)

const (
	// maxQueuedPackets is the number of received packets that may wait for memberlist, 300 KiB at most. It is enough
	// for 200 nodes that join simultaneously. Further packets are dropped.
	maxQueuedPackets = 256
	// maxInboundStreams is the number of streams from peers that are served concurrently. It bounds the memory that
	// peers can consume.
	maxInboundStreams = 4
	// maxStreamBytes is the most that is read from one stream. memberlist sends its entire list of members over a stream,
	// and this is enough for the list of the largest possible cluster.
	maxStreamBytes = 4 << 20
	// streamTimeout limits each of three phases: opening a stream, waiting for it to be served, and serving it.
	streamTimeout = 3 * time.Second
)

var errStreamTooLong = fmt.Errorf("the stream has more than %d bytes", maxStreamBytes)

// nodeSender is a Net that finds a node by its ID. An address may not suffice: containers on different hosts share
// addresses, and a node behind a NAT advertises one that others cannot reach.
type nodeSender interface {
	SendTo(b []byte, id topology.NodeID, addr string) error
}

// distanceMeter is a Net that knows how much longer a distant node needs to respond.
type distanceMeter interface {
	PathSlack(topology.NodeID) time.Duration
}

// memberlistTransport implements the transport of hashicorp/memberlist on top of a Net, the node's network endpoint, so
// that gossip shares the node's UDP port and QUIC connections. It encrypts packets, and bounds the resources that peers
// can consume.
type memberlistTransport struct {
	net        Net
	keyring    atomic.Pointer[keyring]
	self       netip.AddrPort
	packets    chan *memberlist.Packet
	streams    chan net.Conn
	inboundSem chan struct{} // semaphore that limits inbound streams to maxInboundStreams
	done       chan struct{} // closed by close

	// isRejected reports whether the node with a given memberlist name gets no packets. It is set before memberlist starts.
	isRejected func(name string) bool
	// dialContext supplies a context for each dial, since memberlist passes none. It is set before memberlist starts.
	dialContext func(time.Duration) (context.Context, context.CancelFunc)

	mu          sync.Mutex
	openStreams []*limitedStream
	closed      bool
}

var _ memberlist.NodeAwareTransport = (*memberlistTransport)(nil)

func newTransport(n Net, cipher packetCipher, self netip.AddrPort) *memberlistTransport {
	t := &memberlistTransport{
		net: n, self: self,
		isRejected: func(string) bool { return false },
		packets:    make(chan *memberlist.Packet, maxQueuedPackets),
		streams:    make(chan net.Conn),
		inboundSem: make(chan struct{}, maxInboundStreams),
		done:       make(chan struct{}),
	}
	t.keyring.Store(&keyring{cipher})
	return t
}

// setDialContext makes all dials abort when ctx is done.
func (t *memberlistTransport) setDialContext(ctx context.Context) {
	t.dialContext = func(d time.Duration) (context.Context, context.CancelFunc) {
		return context.WithTimeout(ctx, d)
	}
}

// close closes all streams, and stops accepting packets and streams.
func (t *memberlistTransport) close() {
	t.closeStreams()
	close(t.done)
}

// closeStreams closes all open streams, and makes trackStream close any later ones immediately.
func (t *memberlistTransport) closeStreams() {
	t.mu.Lock()
	t.closed = true
	open := t.openStreams
	t.openStreams = nil
	t.mu.Unlock()
	for _, s := range open {
		s.Conn.Close()
	}
}

func (t *memberlistTransport) handlePacket(b []byte, from net.Addr) {
	plain, err := t.keyring.Load().decrypt(b)
	if err != nil {
		return // Not logged, because anyone can send packets.
	}
	select {
	case t.packets <- &memberlist.Packet{Buf: plain, From: from, Timestamp: time.Now()}:
	default:
	}
}

// handleStream acquires the semaphore, passes an inbound stream to memberlist, and waits until memberlist closes it.
func (t *memberlistTransport) handleStream(c net.Conn) {
	timeout := time.NewTimer(streamTimeout)
	defer timeout.Stop()
	select {
	case t.inboundSem <- struct{}{}:
	case <-timeout.C:
		c.Close()
		return
	case <-t.done:
		c.Close()
		return
	}
	defer func() { <-t.inboundSem }()
	s := t.trackStream(c)
	defer s.Close()
	select {
	case t.streams <- s:
	case <-timeout.C:
		return
	case <-t.done:
		return
	}
	select {
	case <-s.closed: // This wait is bounded, because memberlist sets a deadline on every stream and then closes it.
	case <-t.done:
	}
}

// trackStream wraps c in a limitedStream, and registers it for closeStreams.
func (t *memberlistTransport) trackStream(c net.Conn) *limitedStream {
	s := &limitedStream{Conn: c, remaining: maxStreamBytes, transport: t, closed: make(chan struct{})}
	t.mu.Lock()
	t.openStreams = append(t.openStreams, s)
	closed := t.closed
	t.mu.Unlock()
	if closed {
		c.Close()
	}
	return s
}

// FinalAdvertiseAddr returns this node's address.
func (t *memberlistTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.self.Addr().AsSlice(), int(t.self.Port()), nil
}

func (t *memberlistTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if t.isRejected(a.Name) {
		return time.Now(), nil // as if the packet were lost
	}
	// While the cluster's secret is being rotated, the keyring has a key for both the old and the new secret. Encrypt with
	// the old one, which comes first, because some nodes may not have the new one yet.
	packet := (*t.keyring.Load())[0].encrypt(b)
	var err error
	if byID, ok := t.net.(nodeSender); ok && a.Name != "" {
		err = byID.SendTo(packet, nodeIDFromName(a.Name), a.Addr)
	} else {
		err = t.net.Send(packet, a.Addr)
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("send gossip to %s: %w", a.Addr, err)
	}
	return time.Now(), nil
}

func (t *memberlistTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (t *memberlistTransport) DialTimeout(addr string, d time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, d)
}

func (t *memberlistTransport) DialAddressTimeout(a memberlist.Address, d time.Duration) (net.Conn, error) {
	ctx, cancel := t.dialContext(d)
	defer cancel()
	c, err := t.net.Open(ctx, nodeIDFromName(a.Name), a.Addr)
	if err != nil {
		return nil, fmt.Errorf("open gossip stream to %s: %w", a.Addr, err)
	}
	if meter, ok := t.net.(distanceMeter); ok {
		c = distantConn{c, meter.PathSlack(nodeIDFromName(a.Name))}
	}
	return t.trackStream(c), nil
}

// distantConn postpones memberlist's deadlines, which cannot be changed while it runs. When a ping by packet times out,
// memberlist pings over a stream, and awaits the result before it suspects the node.
type distantConn struct {
	net.Conn
	slack time.Duration
}

func (c distantConn) SetDeadline(deadline time.Time) error {
	if !deadline.IsZero() {
		deadline = deadline.Add(c.slack)
	}
	return c.Conn.SetDeadline(deadline)
}

func (t *memberlistTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *memberlistTransport) StreamCh() <-chan net.Conn           { return t.streams }

// Shutdown does nothing. Gossip.Run closes the transport after memberlist has shut down.
func (t *memberlistTransport) Shutdown() error { return nil }

// limitedStream fails a stream that exceeds maxStreamBytes. It also fails one that starts with a compressed message,
// which could expand far beyond that limit, and which no weir node sends. Close may be called concurrently, but Read may
// not.
type limitedStream struct {
	net.Conn
	remaining int  // bytes that may still be read
	started   bool // the first byte, which is the message type, has been read
	transport *memberlistTransport
	closeOnce sync.Once
	closed    chan struct{} // closed by Close
}

func (s *limitedStream) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if s.remaining == 0 {
		return 0, errStreamTooLong
	}
	n, err := s.Conn.Read(p[:min(len(p), s.remaining)])
	if n > 0 && !s.started && p[0] == msgTypeCompress {
		return 0, errors.Join(errCompressed, s.Close())
	}
	s.started = s.started || n > 0
	s.remaining -= n
	return n, err
}

func (s *limitedStream) Close() error {
	err := s.Conn.Close()
	s.closeOnce.Do(func() {
		s.transport.mu.Lock()
		s.transport.openStreams = slices.DeleteFunc(s.transport.openStreams, func(other *limitedStream) bool { return other == s })
		s.transport.mu.Unlock()
		close(s.closed)
	})
	return err
}
