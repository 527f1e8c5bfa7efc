package testcases

import (
	"bytes"
	"net"
	"sync"
	"time"
)

// maxQueuedPackets is the capacity of a loopbackConn, roughly that of a node's socket buffer. Further packets are
// dropped, and QUIC retransmits them.
const maxQueuedPackets = 4096

// loopbackConn is an in-memory net.PacketConn that delivers every packet to itself. It replaces the UDP socket of the
// single node that runs a test case, so that `weir test` also works on a machine without any network.
type loopbackConn struct {
	packets   chan []byte
	closed    chan struct{}
	closeOnce func()
}

func newLoopbackConn() *loopbackConn {
	closed := make(chan struct{})
	return &loopbackConn{packets: make(chan []byte, maxQueuedPackets), closed: closed, closeOnce: sync.OnceFunc(func() { close(closed) })}
}

func (c *loopbackConn) ReadFrom(p []byte) (int, net.Addr, error) {
	select {
	case packet := <-c.packets:
		return copy(p, packet), c.LocalAddr(), nil
	case <-c.closed:
		return 0, nil, net.ErrClosed
	}
}

func (c *loopbackConn) WriteTo(p []byte, _ net.Addr) (int, error) {
	select {
	case c.packets <- bytes.Clone(p):
	default:
	}
	return len(p), nil
}

func (c *loopbackConn) Close() error {
	c.closeOnce()
	return nil
}

// SetReadDeadline closes the connection, because quic-go sets a deadline only to stop its reader.
func (c *loopbackConn) SetReadDeadline(time.Time) error { return c.Close() }

func (c *loopbackConn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *loopbackConn) SetWriteDeadline(time.Time) error { return nil }
func (c *loopbackConn) LocalAddr() net.Addr              { return &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1} }

// SetReadBuffer and SetWriteBuffer do nothing. quic-go logs a warning if a connection lacks these methods.
func (c *loopbackConn) SetReadBuffer(int) error  { return nil }
func (c *loopbackConn) SetWriteBuffer(int) error { return nil }
