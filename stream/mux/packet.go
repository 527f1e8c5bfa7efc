package mux

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"

	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
	"golang.org/x/sys/unix"

	"weir/internal/base/wait"
	"weir/topology"
)

// Raw packets are plain UDP datagrams that share the socket with QUIC. Gossip uses them. Each starts with a two-byte
// header: a magic byte and a version. The two highest bits of the magic byte must be clear, or quic-go would treat the
// packet as QUIC and drop it. That would happen with the optional label header of memberlist, the gossip library.
const (
	packetMagic       = 0x01
	packetVersion     = 1
	packetHeaderBytes = 2
)

// maxPacketPayload is the maximum payload of a raw packet, in bytes. quic-go reads into buffers of 1452 bytes (its
// protocol.MaxPacketBufferSize), and truncates anything longer.
const maxPacketPayload = 1452 - packetHeaderBytes

// packetQueueLen is how many raw packets can wait for the handler, which amounts to at most 6 MiB. Everything that
// arrives while the handler is stalled must fit here, because quic-go buffers only 32 packets and silently drops
// the rest.
const packetQueueLen = 4096

// rawPacket is a received raw packet, without its header.
type rawPacket struct {
	payload []byte
	from    net.Addr
}

// Send sends a raw packet of at most 1450 bytes to addr, which must have the form ip:port. As with UDP, delivery is
// not guaranteed.
func (m *Mux) Send(b []byte, addr string) error {
	if len(b) > maxPacketPayload {
		return fmt.Errorf("send packet to %s: %d bytes, at most %d fit", addr, len(b), maxPacketPayload)
	}
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return fmt.Errorf("send packet to %q: the address must be ip:port: %w", addr, err)
	}
	if wait.Poll(m.stopping) {
		return ErrClosed
	}
	wrapped := append(make([]byte, 0, packetHeaderBytes+len(b)), packetMagic, packetVersion)
	if _, err := m.transport.WriteTo(append(wrapped, b...), net.UDPAddrFromAddrPort(to)); err != nil {
		return fmt.Errorf("send packet to %s: %w", addr, err)
	}
	return nil
}

// SendTo is like Send, for the node id that advertises addr. If that address is not known to lead to the node, the packet
// takes the path of the node's connections instead.
func (m *Mux) SendTo(b []byte, id topology.NodeID, addr string) error {
	observed, isConnected := m.conns.observedAddr(id)
	route := m.router.Route(id)
	advertisedWorks := isConnected && observed.String() == addr && !isIndirect(id, route)
	switch {
	case advertisedWorks, len(b) > maxPacketPayload:
	case route.Hop != "":
		m.router.SendRaw(id, b)
		return nil
	case isConnected:
		// The route's tunnel will keep a connection open, and with it the mapping of the peer's NAT. Until then the packet goes
		// to both addresses, because the connection may be to an incarnation that has died.
		m.router.Request(id)
		_ = m.Send(b, addr) // There may be no route to a private address.
		addr = observed.String()
	}
	return m.Send(b, addr)
}

// Dropped returns the number of packets that this node has dropped because a queue was full.
func (m *Mux) Dropped() uint64 { return m.droppedPackets.Load() }

// Foreign returns the number of packets that were discarded because they belong to some other protocol: they were neither
// QUIC nor valid raw packets.
func (m *Mux) Foreign() uint64 { return m.foreignPackets.Load() }

// isQUIC reports whether quic-go treats a packet with this first byte as QUIC (RFC 9443).
func isQUIC(first byte) bool { return first&0xc0 != 0 }

// readPackets moves raw packets from quic-go's short queue to packetQueue. Where the kernel supports generic receive
// offload, weir wraps the socket, and that wrapper queues raw packets before quic-go sees them. On all other sockets they
// arrive here. To keep up, this loop must do nothing else. Only one instance may run, because the first call of
// ReadNonQUICPacket is not safe for concurrent use.
func (m *Mux) readPackets(ctx context.Context) {
	buf := make([]byte, packetHeaderBytes+maxPacketPayload)
	for {
		n, from, err := m.transport.ReadNonQUICPacket(ctx, buf)
		if err != nil {
			return // ctx is done, or the transport is closed, which the loop that accepts connections reports
		}
		m.enqueuePacket(buf[:n], from)
	}
}

// enqueuePacket validates a raw packet and queues a copy of its payload. It never blocks, and drops the packet if
// the queue is full.
func (m *Mux) enqueuePacket(b []byte, from net.Addr) {
	if len(b) < packetHeaderBytes || len(b) > packetHeaderBytes+maxPacketPayload || b[0] != packetMagic || b[1] != packetVersion {
		m.foreignPackets.Add(1)
		return
	}
	m.enqueuePayload(b[packetHeaderBytes:], from)
}

func (m *Mux) enqueuePayload(payload []byte, from net.Addr) {
	select {
	case m.packetQueue <- rawPacket{append([]byte(nil), payload...), from}:
	default:
		m.droppedPackets.Add(1)
	}
}

// dispatchPackets passes queued packets to the handler, until ctx is done.
func (m *Mux) dispatchPackets(ctx context.Context) {
	for {
		select {
		case p := <-m.packetQueue:
			m.packetHandler(p.payload, p.from)
		case <-ctx.Done():
			return
		}
	}
}

// dropCounter counts the packets that quic-go's transport drops because a queue is full. It learns of them through qlog,
// quic-go's event trace, where such a drop has the trigger PacketDropDOSPrevention.
type dropCounter struct {
	dropped interface{ Add(uint64) uint64 }
}

// RecordEvent implements qlogwriter.Recorder.
func (d dropCounter) RecordEvent(e qlogwriter.Event) {
	if p, ok := e.(qlog.PacketDropped); ok && p.Trigger == qlog.PacketDropDOSPrevention {
		d.dropped.Add(1)
	}
}

// Close implements qlogwriter.Recorder.
func (d dropCounter) Close() error { return nil }

// wantedSocketBufferBytes is the size of the socket receive buffer that quic-go requests.
const wantedSocketBufferBytes = 7 << 20

// disableQUICBufferWarning stops quic-go from printing a warning to stderr when it gets smaller socket buffers than
// it requested. The environment variable is the only switch for that.
var disableQUICBufferWarning = sync.OnceFunc(func() { _ = os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true") })

// logSmallSocketBuffer logs tuning advice if the receive buffer is small and the socket is reachable from other
// machines.
func (m *Mux) logSmallSocketBuffer() {
	udp, ok := m.cfg.Conn.(*net.UDPConn)
	if !ok || udp.LocalAddr().(*net.UDPAddr).IP.IsLoopback() {
		return
	}
	raw, err := udp.SyscallConn()
	if err != nil {
		return // the socket is closed, which Run reports
	}
	_ = raw.Control(func(fd uintptr) {
		if size, err := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF); err == nil && size < wantedSocketBufferBytes {
			m.cfg.Log.Info("the UDP buffer is small for a fast network: raise the sysctls net.core.rmem_max and net.core.wmem_max to 7500000", "bytes", size)
		}
	})
}
