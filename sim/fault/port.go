package fault

import (
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"weir/internal/base/wait"
)

// Port is one node's socket.
type Port struct {
	net    *Network
	name   string
	at     netip.AddrPort
	addr   *net.UDPAddr  // the same
	ready  chan struct{} // a flag: in, frozen or deadline changed
	closed chan struct{}
	once   sync.Once

	// guarded by net.mu
	in       []*packet // the receive buffer
	inBytes  int
	deadline time.Time
	dead     bool
	frozen   bool
	held     []heldPacket // sent while frozen
}

var _ net.PacketConn = (*Port)(nil)

// WriteTo sends b. As with UDP, it may get lost.
func (p *Port) WriteTo(b []byte, to net.Addr) (int, error) {
	udp, ok := to.(*net.UDPAddr)
	if !ok {
		return 0, &net.AddrError{Err: "not a UDP address", Addr: to.String()}
	}
	addr := udp.AddrPort()
	addr = netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())
	if wait.Poll(p.closed) {
		return 0, net.ErrClosed
	}
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	switch {
	case p.dead:
	case p.frozen:
		p.hold(b, addr)
	default:
		p.net.send(p, b, addr)
	}
	return len(b), nil
}

// ReadFrom waits for a packet.
func (p *Port) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		size, from, deadline := p.take(b)
		if from != nil {
			return size, from, nil
		}
		var late <-chan time.Time
		if !deadline.IsZero() {
			late = time.After(time.Until(deadline))
		}
		if wait.Poll(p.closed) {
			return 0, nil, net.ErrClosed
		}
		select {
		case <-p.ready: // or the deadline moved
		case <-late:
			return 0, nil, os.ErrDeadlineExceeded
		case <-p.closed:
			return 0, nil, net.ErrClosed
		}
	}
}

// take moves the oldest received packet into b. from is nil if there is none.
func (p *Port) take(b []byte) (size int, from *net.UDPAddr, deadline time.Time) {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	if len(p.in) == 0 || p.frozen || p.dead {
		return 0, nil, p.deadline
	}
	got := p.in[0]
	if len(p.in) == 1 {
		p.in = p.in[:0] // The next packet needs no new array.
	} else {
		p.in = p.in[1:]
	}
	p.inBytes -= len(got.b)
	p.net.spare = append(p.net.spare, got)
	return copy(b, got.b), got.from.addr, p.deadline
}

// Close makes ReadFrom and WriteTo fail.
func (p *Port) Close() error {
	p.once.Do(func() { close(p.closed) })
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	p.dead = true
	return nil
}

// SetReadDeadline makes ReadFrom fail at t. The zero time means never.
func (p *Port) SetReadDeadline(t time.Time) error {
	p.net.mu.Lock()
	p.deadline = t
	p.net.mu.Unlock()
	wait.Notify(p.ready)
	return nil
}

func (p *Port) LocalAddr() net.Addr              { return p.addr }
func (p *Port) SetDeadline(t time.Time) error    { return p.SetReadDeadline(t) }
func (p *Port) SetWriteDeadline(time.Time) error { return nil } // it never waits
func (p *Port) SetReadBuffer(int) error          { return nil } // quic-go calls it; the size is receiveBytes
func (p *Port) SetWriteBuffer(int) error         { return nil }

// Crash disconnects a port at once. What waits in it is lost, and it sends nothing any more. Its node is not
// told. A restarted node listens at the same address again.
func (p *Port) Crash() {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	p.dead = true
	p.in, p.inBytes, p.held = nil, 0, nil
}

// heldBytesMax is how much a frozen node may hold back to send later, in bytes. The rest is lost: a stopped
// process would not have sent it.
const heldBytesMax = 256 << 10

type heldPacket struct {
	b  []byte
	to netip.AddrPort
}

// Freeze makes a node look to others as if it had got SIGSTOP: it sends and receives nothing, and packets for it
// wait in its socket. The node's timers go on, because a goroutine cannot be stopped from outside.
func (p *Port) Freeze() {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	p.frozen = true
}

// Thaw ends a freeze: the node receives what waits, and what it wanted to send is sent.
func (p *Port) Thaw() {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	p.frozen = false
	for _, h := range p.held {
		p.net.send(p, h.b, h.to)
	}
	p.held = nil
	wait.Notify(p.ready)
}

// hold keeps a packet of a frozen node until Thaw.
func (p *Port) hold(b []byte, to netip.AddrPort) {
	total := len(b)
	for _, h := range p.held {
		total += len(h.b)
	}
	if total <= heldBytesMax {
		p.held = append(p.held, heldPacket{append([]byte(nil), b...), to})
	}
}
