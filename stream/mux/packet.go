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
)

// The two bytes before every bare packet. The first must have neither of the two highest bits set. Otherwise quic-go takes
// the packet for QUIC and drops it, as it does with memberlist's label header.
const (
	packetByte    = 0x01
	packetVersion = 1
	packetHeader  = 2
)

// packetBytesMax is the most a bare packet may carry, in bytes: quic-go reads into buffers of
// 1452 (its protocol.MaxPacketBufferSize) and cuts off the rest.
const packetBytesMax = 1452 - packetHeader

// ringPackets is how many bare packets wait for the handler. All that comes during a pause of the handler must fit here,
// since quic-go holds 32 packets and drops the others silently. At most 6 MiB.
const ringPackets = 4096

// packet is a bare packet without our two bytes.
type packet struct {
	b    []byte
	from net.Addr
}

// Send sends a bare packet of at most 1450 bytes to ip:port. Like UDP it promises nothing.
func (m *Mux) Send(b []byte, addr string) error {
	if len(b) > packetBytesMax {
		return fmt.Errorf("send packet to %s: %d bytes, at most %d fit", addr, len(b), packetBytesMax)
	}
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return fmt.Errorf("send packet to %q: the address must be ip:port: %w", addr, err)
	}
	select {
	case <-m.done:
		return ErrClosed
	default:
	}
	wrapped := append(make([]byte, 0, packetHeader+len(b)), packetByte, packetVersion)
	if _, err := m.tr.WriteTo(append(wrapped, b...), net.UDPAddrFromAddrPort(to)); err != nil {
		return fmt.Errorf("send packet to %s: %w", addr, err)
	}
	return nil
}

// Dropped counts packets that were lost here because something did not keep up with them.
func (m *Mux) Dropped() uint64 { return m.dropped.Load() }

// Foreign counts bare packets that were not ours.
func (m *Mux) Foreign() uint64 { return m.foreign.Load() }

// isQUIC reports whether quic-go takes a packet with this first byte for its own (RFC 9443).
func isQUIC(first byte) bool { return first&0xc0 != 0 }

// readPackets moves bare packets from quic-go's short queue to the ring, where the socket does not
// do so before quic-go sees them (coalesce). It must not do anything else, and there must be one
// only (quic-go's first call is not safe beside a second).
func (m *Mux) readPackets(ctx context.Context) {
	buf := make([]byte, packetHeader+packetBytesMax)
	for {
		n, from, err := m.tr.ReadNonQUICPacket(ctx, buf)
		if err != nil {
			return // ctx is done or the transport closed, which accept reports
		}
		m.arrived(buf[:n], from)
	}
}

// arrived puts a copy of a bare packet into the ring; it never waits.
func (m *Mux) arrived(b []byte, from net.Addr) {
	if len(b) < packetHeader || len(b) > packetHeader+packetBytesMax || b[0] != packetByte || b[1] != packetVersion {
		m.foreign.Add(1)
		return
	}
	select {
	case m.ring <- packet{append([]byte(nil), b[packetHeader:]...), from}:
	default:
		m.dropped.Add(1)
	}
}

// handlePackets hands the ring's packets to the handler.
func (m *Mux) handlePackets(ctx context.Context) {
	for {
		select {
		case p := <-m.ring:
			m.packets(p.b, p.from)
		case <-ctx.Done():
			return
		}
	}
}

// dropCounter counts what quic-go's transport drops because a queue is full.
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

// socketBytes is the receive buffer that quic-go asks for.
const socketBytes = 7 << 20

// silenceQUIC keeps quic-go from printing on stderr that it got smaller socket buffers than it asked for. It has no other switch.
var silenceQUIC = sync.OnceFunc(func() { _ = os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true") })

// adviseBuffers logs a small receive buffer, where other machines can reach the socket.
func (m *Mux) adviseBuffers() {
	udp, ok := m.cfg.Conn.(*net.UDPConn)
	if !ok || udp.LocalAddr().(*net.UDPAddr).IP.IsLoopback() {
		return
	}
	raw, err := udp.SyscallConn()
	if err != nil {
		return // the socket is closed, which Run reports
	}
	_ = raw.Control(func(fd uintptr) {
		if size, err := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF); err == nil && size < socketBytes {
			m.cfg.Log.Info("the UDP buffer is small for a fast network: raise the sysctls net.core.rmem_max and net.core.wmem_max to 7500000", "bytes", size)
		}
	})
}
