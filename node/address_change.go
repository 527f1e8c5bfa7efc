package node

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
)

// checkOwnAddress detects the node's address again if the machine has lost it, as after a new DHCP lease, or if the node
// started before the network did. The node then reconnects, from which its peers learn the new address. Gossip and the
// roster keep the old one, because memberlist cannot move a live member.
func (n *Node) checkOwnAddress(ctx context.Context) {
	current, err := netip.ParseAddrPort(*n.currentAddr.Load())
	if err != nil || !n.hasDetectedAddress() {
		return
	}
	isLost := !isLocalAddr(current.Addr())
	if !isLost && !n.hasOutgrownLoopback(current.Addr()) {
		return
	}
	lookupCtx, cancel := context.WithTimeout(ctx, startupLookupTimeout)
	defer cancel()
	ip := detectLocalAddr(lookupCtx, n.cfg.Join)
	if ip.IsLoopback() { // The machine has no other address yet.
		return
	}
	addr := netip.AddrPortFrom(ip, current.Port()).String()
	n.currentAddr.Store(&addr)
	n.log.Warn("this machine's address has changed", "from", current.String(), "to", addr)
	if isLost {
		n.mux.Reconnect(ctx)
	}
}

// hasDetectedAddress reports whether the node has chosen its address itself, and its socket receives at any other too.
func (n *Node) hasDetectedAddress() bool {
	return n.cfg.Advertise == "" && !n.isSimulated() && n.conn.LocalAddr().(*net.UDPAddr).IP.IsUnspecified()
}

// hasOutgrownLoopback reports whether own is a loopback address, although a peer is connected over another network.
func (n *Node) hasOutgrownLoopback(own netip.Addr) bool {
	if !own.IsLoopback() {
		return false
	}
	for _, route := range n.mux.Routes() {
		if addr, err := netip.ParseAddrPort(route.Addr); err == nil && !addr.Addr().IsLoopback() {
			return true
		}
	}
	return false
}

// isLocalAddr reports whether this machine has the address. Binding it is cheaper than listing all interfaces.
func isLocalAddr(ip netip.Addr) bool {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, 0)))
	if err == nil {
		conn.Close()
	}
	return !errors.Is(err, syscall.EADDRNOTAVAIL)
}
