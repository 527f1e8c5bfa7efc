package testcases

import (
	"bytes"
	"net"
	"sync"
	"time"
)

// packetsMax is how many packets a selfConn holds: about as many as the buffer of a node's socket. QUIC sends a dropped one again.
const packetsMax = 4096

// A selfConn stands in for the socket of a node that talks only to itself. So a test also runs where there is no network at all.
type selfConn struct {
	packets chan []byte
	ended   chan struct{}
	end     func()
}

func newSelfConn() *selfConn {
	ended := make(chan struct{})
	return &selfConn{packets: make(chan []byte, packetsMax), ended: ended, end: sync.OnceFunc(func() { close(ended) })}
}

func (c *selfConn) ReadFrom(p []byte) (int, net.Addr, error) {
	select {
	case packet := <-c.packets:
		return copy(p, packet), c.LocalAddr(), nil
	case <-c.ended:
		return 0, nil, net.ErrClosed
	}
}

func (c *selfConn) WriteTo(p []byte, _ net.Addr) (int, error) {
	select {
	case c.packets <- bytes.Clone(p):
	default:
	}
	return len(p), nil
}

func (c *selfConn) Close() error {
	c.end()
	return nil
}

// SetReadDeadline ends all reads, since quic-go sets a deadline only to stop its reader.
func (c *selfConn) SetReadDeadline(time.Time) error { return c.Close() }

func (c *selfConn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *selfConn) SetWriteDeadline(time.Time) error { return nil }
func (c *selfConn) LocalAddr() net.Addr              { return &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1} }

// SetReadBuffer and SetWriteBuffer keep quic-go from warning that it cannot call them.
func (c *selfConn) SetReadBuffer(int) error  { return nil }
func (c *selfConn) SetWriteBuffer(int) error { return nil }
