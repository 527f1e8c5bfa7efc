package ssh

import (
	"fmt"
	"net"
	"net/netip"
)

// With the flag --on, a weir process starts nodes on other hosts over SSH. The node in that first process is called the
// hub, and the other nodes join its cluster. This file lets them reach the hub.
//
// A node advertises a single address to its cluster. But the hub's machine may be on several networks or behind a NAT,
// so each host may reach it at a different address. The hub advertises one of them, and a host that needs another one
// rewrites the destination of its outgoing packets.

// newRedirectingConn returns a connection that sends the packets that are addressed to hub to reachableAddr instead.
// hub is the address that the hub advertises, and reachableAddr is the one at which this host can reach it.
func newRedirectingConn(conn *net.UDPConn, hub, reachableAddr netip.AddrPort) net.PacketConn {
	if hub == reachableAddr {
		return conn
	}
	return &redirectingConn{conn, hub, reachableAddr}
}

// redirectingConn rewrites the destination of outgoing packets. It overrides both methods that quic-go uses for sending.
type redirectingConn struct {
	*net.UDPConn
	hub, reachableAddr netip.AddrPort
}

func (c *redirectingConn) WriteTo(b []byte, to net.Addr) (int, error) {
	if udp, ok := to.(*net.UDPAddr); ok {
		to = c.destinationFor(udp)
	}
	return c.UDPConn.WriteTo(b, to)
}

func (c *redirectingConn) WriteMsgUDP(b, oob []byte, to *net.UDPAddr) (n, oobn int, err error) {
	return c.UDPConn.WriteMsgUDP(b, oob, c.destinationFor(to))
}

// destinationFor returns where to send a packet that is addressed to the given address. The hub's machine may run other
// nodes too, so for any other port of the hub's IP address, only the IP address is replaced.
func (c *redirectingConn) destinationFor(to *net.UDPAddr) *net.UDPAddr {
	switch addr := unmapAddrPort(to.AddrPort()); {
	case addr == c.hub:
		return net.UDPAddrFromAddrPort(c.reachableAddr)
	case addr.Addr() == c.hub.Addr():
		return net.UDPAddrFromAddrPort(netip.AddrPortFrom(c.reachableAddr.Addr(), addr.Port()))
	}
	return to
}

// sourceAddrFor returns the local IP address from which this machine would send to the given address. It sends nothing.
func sourceAddrFor(to netip.AddrPort) (netip.Addr, error) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find the route to %s: %w", to, err)
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), nil
}

func localPort(conn *net.UDPConn) uint16 { return conn.LocalAddr().(*net.UDPAddr).AddrPort().Port() }

func unmapAddrPort(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}
