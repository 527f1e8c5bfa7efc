package fault

import (
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"weir/internal/base/wait"
)

// Port is one node's UDP socket on a simulated Network, and is unrelated to the output ports of a role. It implements
// net.PacketConn, so the node's real QUIC and gossip code runs over it. The simulator uses Crash, Freeze and Thaw to make
// the node look dead or suspended to its peers.
type Port struct {
	network    *Network
	name       string
	addrPort   netip.AddrPort
	addr       *net.UDPAddr  // addrPort as a net.Addr
	wakeReader chan struct{} // wakes ReadFrom when inbox, frozen or deadline has changed
	closed     chan struct{}
	closeOnce  sync.Once

	// The fields below are protected by network.mu.
	inbox      []*packet // the receive buffer
	inboxBytes int
	deadline   time.Time // for reads
	dead       bool      // drops all packets: the port is closed or crashed, or a newer port has taken its address
	frozen     bool
	deferred   []deferredPacket // packets written while frozen, which Thaw sends
}

var _ net.PacketConn = (*Port)(nil)

// WriteTo sends b. As with UDP, success does not mean that the packet arrives.
func (p *Port) WriteTo(b []byte, to net.Addr) (int, error) {
	udp, ok := to.(*net.UDPAddr)
	if !ok {
		return 0, &net.AddrError{Err: "not a UDP address", Addr: to.String()}
	}
	addr := udp.AddrPort()
	addr = netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())
	if wait.Poll(p.closed) { // checks without blocking whether the channel is closed
		return 0, net.ErrClosed
	}
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	switch {
	case p.dead:
	case p.frozen:
		p.deferPacket(b, addr)
	default:
		p.network.send(p, b, addr)
	}
	return len(b), nil
}

// ReadFrom blocks until a packet arrives, the read deadline passes or the port is closed.
func (p *Port) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		size, from, deadline := p.dequeue(b)
		if from != nil {
			return size, from, nil
		}
		var timeout <-chan time.Time
		if !deadline.IsZero() {
			timeout = time.After(time.Until(deadline))
		}
		if wait.Poll(p.closed) {
			return 0, nil, net.ErrClosed
		}
		select {
		case <-p.wakeReader: // a packet may have arrived, or the deadline changed
		case <-timeout:
			return 0, nil, os.ErrDeadlineExceeded
		case <-p.closed:
			return 0, nil, net.ErrClosed
		}
	}
}

// dequeue copies the oldest received packet into b, and also returns the read deadline. from is nil if no packet can
// be read.
func (p *Port) dequeue(b []byte) (size int, from *net.UDPAddr, deadline time.Time) {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	if len(p.inbox) == 0 || p.frozen || p.dead {
		return 0, nil, p.deadline
	}
	pkt := p.inbox[0]
	if len(p.inbox) == 1 {
		p.inbox = p.inbox[:0] // keep the array for the next packet
	} else {
		p.inbox = p.inbox[1:]
	}
	p.inboxBytes -= len(pkt.data)
	p.network.freeList = append(p.network.freeList, pkt) // The network reuses pkt, but not before the lock is released.
	return copy(b, pkt.data), pkt.source, p.deadline
}

// Close makes ReadFrom and WriteTo fail.
func (p *Port) Close() error {
	p.closeOnce.Do(func() { close(p.closed) })
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.dead = true
	return nil
}

// SetReadDeadline makes ReadFrom fail at t. The zero time means never.
func (p *Port) SetReadDeadline(t time.Time) error {
	p.network.mu.Lock()
	p.deadline = t
	p.network.mu.Unlock()
	wait.Notify(p.wakeReader) // wake a blocked ReadFrom
	return nil
}

func (p *Port) LocalAddr() net.Addr              { return p.addr }
func (p *Port) SetDeadline(t time.Time) error    { return p.SetReadDeadline(t) }
func (p *Port) SetWriteDeadline(time.Time) error { return nil } // writes never block
func (p *Port) SetReadBuffer(int) error          { return nil } // quic-go calls it; the size is fixed
func (p *Port) SetWriteBuffer(int) error         { return nil }

// Crash disconnects the port immediately, without notifying its node. Buffered packets are lost, and the port sends
// nothing from then on. A restarted node listens at the same address again.
func (p *Port) Crash() {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.dead = true
	p.inbox, p.inboxBytes, p.deferred = nil, 0, nil
}

// maxDeferredBytes limits the packets that a frozen node may buffer to send later. Any further packets are dropped. They
// exist only because the goroutines of a frozen node keep running, and a process that is really stopped sends nothing.
const maxDeferredBytes = 256 << 10

// deferredPacket is a packet that a node wrote while it was frozen.
type deferredPacket struct {
	data []byte
	to   netip.AddrPort
}

// Freeze makes a node look to its peers as if it had received SIGSTOP: it sends and receives nothing, and packets for
// it wait in its socket. The node's timers keep running, because a goroutine cannot be suspended from outside.
func (p *Port) Freeze() {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.frozen = true
}

// Thaw ends a freeze. The node can read the packets that have been waiting, and its deferred packets are sent.
func (p *Port) Thaw() {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.frozen = false
	for _, pkt := range p.deferred {
		p.network.send(p, pkt.data, pkt.to)
	}
	p.deferred = nil
	wait.Notify(p.wakeReader)
}

// deferPacket buffers a packet of a frozen node until Thaw. The caller must hold network.mu.
func (p *Port) deferPacket(b []byte, to netip.AddrPort) {
	total := len(b)
	for _, pkt := range p.deferred {
		total += len(pkt.data)
	}
	if total <= maxDeferredBytes {
		p.deferred = append(p.deferred, deferredPacket{append([]byte(nil), b...), to})
	}
}
