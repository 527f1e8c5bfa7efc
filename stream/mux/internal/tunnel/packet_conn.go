package tunnel

import (
	"net"
	"os"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

// Addr is the address of a node on a PacketConn. It names no route, so a connection survives a change of relay.
type Addr struct {
	Node topology.NodeID
	Bulk bool // the packets belong to a data connection, and yield to all others
}

// Network implements net.Addr.
func (Addr) Network() string { return "tunnel" }

func (a Addr) String() string { return "tunnel to " + string(a.Node) }

// packetConn presents a Router to quic-go as a socket. Only one goroutine may read from it.
type packetConn struct {
	router  *Router
	readDue chan struct{} // capacity 1; wakes ReadFrom

	// The reading goroutine owns these fields.
	current *batch
	unread  []byte // the rest of current
	frame   frame
	from    net.Addr // the sender of the last packet, reused to avoid an allocation

	mu           sync.Mutex
	urgent, data frameQueue
	interrupted  bool
}

// deliver queues a copy of a received packet, or drops it if the queue is full.
func (c *packetConn) deliver(f *frame) {
	c.mu.Lock()
	if f.kind == kindData {
		c.data.push(f, maxQueuedDataBytes)
	} else {
		c.urgent.push(f, maxQueuedUrgentBytes)
	}
	c.mu.Unlock()
	wait.Notify(c.readDue)
}

func (c *packetConn) ReadFrom(p []byte) (int, net.Addr, error) {
	if len(c.unread) == 0 {
		if err := c.awaitBatch(); err != nil {
			return 0, nil, err
		}
	}
	if err := c.frame.parse(c.unread); err != nil {
		return 0, nil, err
	}
	c.unread = c.unread[c.frame.size():]
	if from := (Addr{c.frame.from, c.frame.kind == kindData}); c.from != from {
		c.from = from
	}
	return copy(p, c.frame.payload), c.from, nil
}

// awaitBatch replaces the current batch with the next one.
func (c *packetConn) awaitBatch() error {
	if c.current != nil {
		c.current.release()
	}
	for {
		c.mu.Lock()
		if c.current = c.urgent.pop(); c.current == nil {
			c.current = c.data.pop()
		}
		interrupted := c.interrupted
		c.mu.Unlock()
		switch {
		case interrupted:
			return os.ErrDeadlineExceeded
		case c.current != nil:
			c.unread = c.current.bytes
			return nil
		}
		<-c.readDue
	}
}

// WriteTo sends a packet to an Addr. As with UDP, the packet may be lost without an error.
func (c *packetConn) WriteTo(p []byte, to net.Addr) (int, error) {
	addr, kind := to.(Addr), kindControl
	if addr.Bulk {
		kind = kindData
	}
	c.router.sendPacket(kind, addr.Node, p)
	return len(p), nil
}

// SetReadDeadline treats every deadline as expired, because quic-go sets one only in order to stop its reader.
func (c *packetConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	c.interrupted = !t.IsZero()
	c.mu.Unlock()
	wait.Notify(c.readDue)
	return nil
}

func (c *packetConn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *packetConn) SetWriteDeadline(time.Time) error { return nil }
func (c *packetConn) Close() error                     { return c.SetReadDeadline(time.Now()) }
func (c *packetConn) LocalAddr() net.Addr              { return Addr{Node: c.router.cfg.Self} }
