package ssh

import (
	"fmt"
	"net"
	"net/netip"
)

// A node has one address in its cluster. But the caller may have another one for each host: it may have several networks, or be behind
// a NAT. So the cluster knows the caller by one of its addresses, and a host that sees another one translates.

// routed returns a socket that sends to via's machine what is meant for the hub's.
func routed(conn *net.UDPConn, hub, via netip.AddrPort) net.PacketConn {
	if hub == via {
		return conn
	}
	return &routedConn{conn, hub, via}
}

// routedConn overrides both calls with which quic-go sends.
type routedConn struct {
	*net.UDPConn
	hub, via netip.AddrPort
}

func (c *routedConn) WriteTo(b []byte, to net.Addr) (int, error) {
	if udp, ok := to.(*net.UDPAddr); ok {
		to = c.route(udp)
	}
	return c.UDPConn.WriteTo(b, to)
}

func (c *routedConn) WriteMsgUDP(b, oob []byte, to *net.UDPAddr) (n, oobn int, err error) {
	return c.UDPConn.WriteMsgUDP(b, oob, c.route(to))
}

// route translates an address. Other nodes of the caller's machine keep their ports.
func (c *routedConn) route(to *net.UDPAddr) *net.UDPAddr {
	switch addr := unmapped(to.AddrPort()); {
	case addr == c.hub:
		return net.UDPAddrFromAddrPort(c.via)
	case addr.Addr() == c.hub.Addr():
		return net.UDPAddrFromAddrPort(netip.AddrPortFrom(c.via.Addr(), addr.Port()))
	}
	return to
}

// sourceFor is the address from which this machine sends to another. It sends nothing.
func sourceFor(to netip.AddrPort) (netip.Addr, error) {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find the route to %s: %w", to, err)
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap(), nil
}

func portOf(conn *net.UDPConn) uint16 { return conn.LocalAddr().(*net.UDPAddr).AddrPort().Port() }

func unmapped(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }
