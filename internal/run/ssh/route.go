package ssh

import (
	"fmt"
	"net"
	"net/netip"
)

// With the flag --on, a weir process starts nodes on other hosts over SSH. The node in that first process is the hub.
// This file translates the hub's address on those hosts.
//
// A node advertises a single address to its cluster. But the hub's machine may be on several networks or behind a NAT,
// so each host may reach it at a different address. The hub advertises one of them, and a host that needs another one
// rewrites the destination of its outgoing packets.

// newRoutedConn returns a connection that redirects packets for hub, the advertised address, to reachableAddr.
func newRoutedConn(conn *net.UDPConn, hub, reachableAddr netip.AddrPort) net.PacketConn {
	if hub == reachableAddr {
		return conn
	}
	return &routedConn{conn, hub, reachableAddr}
}

// routedConn rewrites destination addresses in both methods that quic-go sends packets with.
type routedConn struct {
	*net.UDPConn
	hub, reachableAddr netip.AddrPort
}

func (c *routedConn) WriteTo(b []byte, to net.Addr) (int, error) {
	if udp, ok := to.(*net.UDPAddr); ok {
		to = c.translate(udp)
	}
	return c.UDPConn.WriteTo(b, to)
}

func (c *routedConn) WriteMsgUDP(b, oob []byte, to *net.UDPAddr) (n, oobn int, err error) {
	return c.UDPConn.WriteMsgUDP(b, oob, c.translate(to))
}

// translate returns the actual destination for an address. Other nodes on the hub's machine get the IP address of
// reachableAddr, but keep their ports.
func (c *routedConn) translate(to *net.UDPAddr) *net.UDPAddr {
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
