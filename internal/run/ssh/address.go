package ssh

import (
	"net"
	"net/netip"
)

// loopback is the address that a node advertises if it has no better one. Other nodes find it by its ID.
var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// sourceAddrFor returns the local IP address from which this machine would send to the given address, or loopback if
// there is no route. It sends nothing.
func sourceAddrFor(to netip.AddrPort) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(to))
	if err != nil {
		return loopback
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

func localPort(conn *net.UDPConn) uint16 { return conn.LocalAddr().(*net.UDPAddr).AddrPort().Port() }

func unmapAddrPort(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}
