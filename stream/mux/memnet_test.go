package mux

import (
	"net"
	"os"
	"sync"
	"time"

	"weir/internal/base/wait"
)

// memNetwork is an in-memory network for synctest bubbles. It delivers each packet after latency, unless shouldDrop
// returns true for it.
type memNetwork struct {
	latency time.Duration

	mu         sync.Mutex
	sockets    map[string]*memSocket
	shouldDrop func(from, to string, b []byte) bool
}

func newMemNetwork() *memNetwork {
	return &memNetwork{latency: 5 * time.Millisecond, sockets: make(map[string]*memSocket)}
}

// setDropFilter replaces the function that decides which packets are lost. With nil, none are.
func (n *memNetwork) setDropFilter(shouldDrop func(from, to string, b []byte) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.shouldDrop = shouldDrop
}

// listen binds an address. An older socket with that address receives nothing more.
func (n *memNetwork) listen(addr string) *memSocket {
	a, err := net.ResolveUDPAddr("udp", addr)
	if err != nil {
		panic(err)
	}
	p := &memSocket{net: n, addr: a, in: make(chan memPacket, 4096), closed: make(chan struct{}), deadlineChanged: make(chan struct{}, 1)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sockets[addr] = p
	return p
}

type memPacket struct {
	b    []byte
	from net.Addr
}

// memSocket is one socket of a memNetwork.
type memSocket struct {
	net             *memNetwork
	addr            *net.UDPAddr
	in              chan memPacket // the receive buffer, which drops packets when full
	closed          chan struct{}
	once            sync.Once
	deadlineChanged chan struct{} // a signal with a buffer of one

	mu       sync.Mutex
	deadline time.Time
}

func (p *memSocket) WriteTo(b []byte, to net.Addr) (int, error) {
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sockets[p.addr.String()] != p || n.shouldDrop != nil && n.shouldDrop(p.addr.String(), to.String(), b) {
		return len(b), nil
	}
	sent := memPacket{append([]byte(nil), b...), p.addr}
	time.AfterFunc(n.latency, func() {
		n.mu.Lock()
		dst := n.sockets[to.String()]
		n.mu.Unlock()
		if dst == nil {
			return
		}
		select {
		case dst.in <- sent:
		default:
		}
	})
	return len(b), nil
}

func (p *memSocket) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		p.mu.Lock()
		deadline := p.deadline
		p.mu.Unlock()
		var late <-chan time.Time
		if !deadline.IsZero() {
			if !time.Now().Before(deadline) {
				return 0, nil, os.ErrDeadlineExceeded
			}
			late = time.After(time.Until(deadline))
		}
		select {
		case r := <-p.in:
			return copy(b, r.b), r.from, nil
		case <-p.closed:
			return 0, nil, net.ErrClosed
		case <-late:
		case <-p.deadlineChanged:
		}
	}
}

func (p *memSocket) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *memSocket) SetReadDeadline(t time.Time) error {
	p.mu.Lock()
	p.deadline = t
	p.mu.Unlock()
	wait.Notify(p.deadlineChanged)
	return nil
}

func (p *memSocket) LocalAddr() net.Addr              { return p.addr }
func (p *memSocket) SetDeadline(t time.Time) error    { return p.SetReadDeadline(t) }
func (p *memSocket) SetWriteDeadline(time.Time) error { return nil }
func (p *memSocket) SetReadBuffer(int) error          { return nil }
func (p *memSocket) SetWriteBuffer(int) error         { return nil }
