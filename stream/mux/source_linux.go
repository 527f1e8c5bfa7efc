//go:build linux && !portable

package mux

import (
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// A machine may have several addresses, and the kernel chooses the source of a packet by its route. A peer's firewall or
// NAT admits only packets from the address that the peer has dialed. quic-go uses that source for the connection that it
// accepted. Pinning extends it to all other packets for the peer: those of gossip, and of connections that this node dials.

// pinSource sends the packets for remote from local, until unpinSource is called.
func (c *groConn) pinSource(remote netip.AddrPort, local netip.Addr) {
	switch {
	case local.IsUnspecified(), local.IsLoopback():
	case local.Is4():
		c.sources.Store(remote, unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: local.As4()}))
	case local.Is6():
		c.sources.Store(remote, unix.PktInfo6(&unix.Inet6Pktinfo{Addr: local.As16()}))
	}
}

func (c *groConn) unpinSource(remote netip.AddrPort) { c.sources.Delete(remote) }

// withPinnedSource returns the control messages oob, preceded by the one that selects the pinned source for addr, if
// any. A source in oob prevails, because the kernel uses the last one. The result may use the memory of buf.
func (c *groConn) withPinnedSource(buf, oob []byte, addr *net.UDPAddr) []byte {
	source, isPinned := c.sources.Load(udpAddrPort(addr))
	if !isPinned {
		return oob
	}
	return append(append(buf[:0], source.([]byte)...), oob...)
}
