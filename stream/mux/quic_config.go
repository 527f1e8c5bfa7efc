package mux

import (
	"net"
	"net/netip"
	"time"

	"github.com/quic-go/quic-go"

	"weir/stream/mux/internal/tunnel"
	"weir/topology"
)

// QUIC flow control windows, in bytes, and the stream limit that they are sized for. Nodes use separate connections for
// small control messages and for bulk data, but both kinds have the same bounds. A server must choose the bounds before
// the TLS handshake reveals, by ALPN, which kind a connection is.
const (
	// initialStreamWindow lets one stream run at full speed on a LAN, whereas a window of 256 KiB reached only 93% of that
	// throughput. It is also the amount of memory that a stalled stream pins at its receiver.
	initialStreamWindow = 512 << 10
	// maxStreamWindow is how far QUIC may grow the window of a stream that is read faster than one window per round trip.
	// A stream that carries a link is further limited by the link's own flow control window, and package receive counts
	// that window against the receiver's memory budget.
	maxStreamWindow = 32 << 20
	// maxStreams is how many streams each side may open on one connection.
	maxStreams = 64
	// connWindow covers all streams that one side opens, at their maximum window, plus the responses on the other
	// side's streams. Unread data on one stream therefore never blocks another.
	connWindow = 2 * maxStreams * maxStreamWindow
)

// Connection timeouts.
const (
	idleTimeout       = 10 * time.Second // a fallback: where heartbeats run, they detect a dead peer sooner
	keepAliveInterval = idleTimeout / 2  // the longest that quic-go accepts; it retransmits a lost keep-alive
	handshakeTimeout  = 3 * time.Second  // several round trips on a bad network path
)

// quicPacketBytes is the maximum size of a QUIC packet, except on loopback. It is the minimum that QUIC requires of
// a path (RFC 9000, section 14). A VPN often carries at most 1280 bytes including the IP and UDP headers, and a
// path drops oversized packets silently. Path MTU discovery is disabled, because a later decrease of the MTU would
// kill the connection.
const quicPacketBytes = 1200

// tunneledPacketBytes is the size of a QUIC packet in a tunnel, which has no MTU. The pacer of quic-go assumes this
// initial size, and with a larger one it busy-waits.
const tunneledPacketBytes = 1280

func quicConfig() *quic.Config {
	return &quic.Config{
		HandshakeIdleTimeout:           handshakeTimeout,
		MaxIdleTimeout:                 idleTimeout,
		KeepAlivePeriod:                keepAliveInterval,
		InitialStreamReceiveWindow:     initialStreamWindow,
		MaxStreamReceiveWindow:         maxStreamWindow,
		InitialConnectionReceiveWindow: connWindow,
		MaxConnectionReceiveWindow:     connWindow,
		MaxIncomingStreams:             maxStreams + 1, // one more for the stream on which the nodes first identify themselves, which may close late
		MaxIncomingUniStreams:          -1,             // none allowed
		InitialPacketSize:              quicPacketBytes,
		DisablePathMTUDiscovery:        true,
	}
}

// quicConfigFor returns the configuration for a connection with a peer at addr. On loopback, it enables path MTU
// discovery, so packets may grow to quic-go's maximum of 1452 bytes. That saved 5% of a link's CPU time in a comparison
// with packets of 1280 bytes.
func (m *Mux) quicConfigFor(addr net.Addr) *quic.Config {
	c := quicConfig()
	c.DisablePathMTUDiscovery = m.smallPacketsOnly.Load() || !isLoopback(addr)
	if isTunneled(addr) {
		c.InitialPacketSize = tunneledPacketBytes
	}
	// Slack is extra time that is allowed while this process is starved of CPU.
	c.HandshakeIdleTimeout += m.cfg.Slack()
	return c
}

// Narrow reduces the packet size to quicPacketBytes. It is called when larger packets to the peer at addr appear to be
// lost, and has an effect only on loopback, since only there are packets larger. It permanently disables large packets,
// and closes the peer's connections so that new ones are dialed. Loopback is recognized from addr and not from an open
// connection, because the peer may have noticed the loss too, and just closed all connections.
func (m *Mux) Narrow(id topology.NodeID, addr string) {
	if ap, err := netip.ParseAddrPort(addr); err != nil || !ap.Addr().Unmap().IsLoopback() || m.smallPacketsOnly.Swap(true) {
		return
	}
	m.cfg.Log.Warn("loopback loses large packets, smaller ones are sent from now on", "bytes", quicPacketBytes)
	for _, c := range m.conns.connsTo(id, 0) { // boot number 0 matches all incarnations
		// codeRetired is the QUIC error code for a connection that is replaced or no longer needed.
		c.close(codeRetired, "large packets are lost")
	}
}

func isTunneled(addr net.Addr) bool {
	_, ok := addr.(tunnel.Addr)
	return ok
}

func isLoopback(addr net.Addr) bool {
	udp, ok := addr.(*net.UDPAddr)
	return ok && udp.IP.IsLoopback()
}

// PathBytesMin returns the minimum MTU that the path to addr must have, in bytes. It includes the UDP header (8
// bytes) and the IP header (20 or 40 bytes).
func PathBytesMin(addr string) int {
	if ap, err := netip.ParseAddrPort(addr); err == nil && ap.Addr().Unmap().Is6() {
		return quicPacketBytes + 48
	}
	return quicPacketBytes + 28
}
