//go:build linux && !portable

package mux

import (
	"encoding/binary"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

const (
	// maxCoalescedBytes is the most data that the kernel returns for a group of coalesced packets. It is the maximum
	// size of an IP packet.
	maxCoalescedBytes = 1<<16 - 1
	// maxControlBytes bounds the control messages (ancillary data) of one read. The size of the coalesced packets, the TOS
	// byte and the destination address take 88 bytes. quic-go's own buffer has the same size.
	maxControlBytes = 128
)

// groConn is a UDP socket with generic receive offload (UDP_GRO, see udp(7)). The kernel coalesces packets from one
// sender, so that about sixteen of them share one system call and one pass through the network stack. groConn
// splits them up again, and returns them from ReadBatch, which quic-go calls to read.
//
// The socket also receives raw packets, that is, non-QUIC ones such as those of gossip. They bypass quic-go, whose short
// queue could drop them.
//
// groConn embeds the concrete *net.UDPConn, because quic-go disables segmentation offload (GSO) and ECN for a connection
// that lacks its methods.
type groConn struct {
	*net.UDPConn
	rawConn     syscall.RawConn
	onRawPacket func(b []byte, from net.Addr) // must not retain b
	sources     sync.Map                      // remote netip.AddrPort -> control message that selects the source address

	// The following fields belong to the single reading goroutine.
	buf          []byte
	control      []byte
	pending      []byte         // the part of buf whose packets have not been returned yet
	packetBytes  int            // size of each packet in pending, except the last
	controlLen   int            // bytes used in control, which apply to all packets in buf
	from         *net.UDPAddr   // the sender; never modified, because quic-go retains it
	fromAddrPort netip.AddrPort // the same address, compared to avoid allocating a new from for the same sender
}

// enableGRO wraps conn in a groConn, which passes raw packets to onRawPacket. It returns conn unchanged if conn is
// not a UDP socket, or if the kernel does not support GRO.
func enableGRO(conn net.PacketConn, onRawPacket func(b []byte, from net.Addr)) net.PacketConn {
	udp, ok := conn.(*net.UDPConn)
	if !ok {
		return conn
	}
	sysConn, err := udp.SyscallConn()
	if err != nil {
		return conn
	}
	var sockoptErr error // kernels before 5.0 reject the option
	err = sysConn.Control(func(fd uintptr) { sockoptErr = unix.SetsockoptInt(int(fd), unix.SOL_UDP, unix.UDP_GRO, 1) })
	if err != nil || sockoptErr != nil {
		return conn
	}
	return &groConn{UDPConn: udp, rawConn: sysConn, onRawPacket: onRawPacket, buf: make([]byte, maxCoalescedBytes), control: make([]byte, maxControlBytes)}
}

// ReadBatch fills at least one of msgs with a QUIC packet, and returns the number filled. quic-go calls it without
// flags.
func (c *groConn) ReadBatch(msgs []ipv4.Message, _ int) (int, error) {
	n := 0
	for n == 0 {
		if len(c.pending) == 0 {
			if err := c.fill(); err != nil {
				return 0, err
			}
		}
		for len(c.pending) > 0 && n < len(msgs) {
			packet := c.pending[:min(c.packetBytes, len(c.pending))]
			c.pending = c.pending[len(packet):]
			if !isQUIC(packet[0]) {
				c.onRawPacket(packet, c.from)
				continue
			}
			m := &msgs[n]
			m.N = copy(m.Buffers[0], packet) // truncates an oversized packet, as the kernel would
			m.NN = copy(m.OOB, c.control[:c.controlLen])
			m.Addr = c.from
			n++
		}
	}
	return n, nil
}

// fill blocks until packets arrive, and stores them in c.pending.
func (c *groConn) fill() error {
	n, oobn, _, addr, err := c.ReadMsgUDPAddrPort(c.buf, c.control)
	if err != nil {
		return err
	}
	if addr != c.fromAddrPort {
		c.fromAddrPort, c.from = addr, net.UDPAddrFromAddrPort(addr)
	}
	c.pending, c.packetBytes, c.controlLen = c.buf[:n], n, oobn // a single packet, unless a UDP_GRO control message follows
	for unparsed := c.control[:oobn]; len(unparsed) > 0; {
		head, body, more, err := unix.ParseOneSocketControlMessage(unparsed)
		if err != nil {
			return nil // quic-go parses the control messages too, and reports the error
		}
		if head.Level == unix.SOL_UDP && head.Type == unix.UDP_GRO && len(body) >= 4 {
			c.packetBytes = max(1, int(binary.NativeEndian.Uint32(body)))
		}
		unparsed = more
	}
	return nil
}
