package node

import (
	"net"
	"net/netip"
	"os"
	"slices"

	"weir/gossip"
	"weir/topology"
)

// isSimulated reports whether the node runs on something other than a real UDP socket, such as a simulated network.
func (n *Node) isSimulated() bool {
	_, onSocket := n.conn.(*net.UDPConn)
	return !onSocket
}

// hostName returns the name of the node's machine, or "" if it has none.
func (n *Node) hostName() string {
	// Only the simulator sets Hooks, which then holds the name of the simulated machine.
	if n.cfg.Hooks != nil {
		return n.cfg.Hooks.Machine
	}
	if n.isSimulated() || isForwardedPrivateAddr(n.self.Addr) {
		return ""
	}
	name, _ := os.Hostname() // without a name, machines are told apart by address
	return name
}

// isForwardedPrivateAddr reports whether addr is a private address that no local interface has. A container with a
// published port advertises such an address, and its host name is not that of its machine.
func isForwardedPrivateAddr(addr string) bool {
	parsed, _ := netip.ParseAddrPort(addr) // The zero value is not private.
	local, _ := net.InterfaceAddrs()       // Without them, the address alone identifies the machine.
	return parsed.Addr().IsPrivate() && !slices.ContainsFunc(local, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(parsed.Addr().AsSlice())
	})
}

// voterLocations returns the failure domains (zone and machine) of each node, across which the orchestrator spreads
// the voters.
func (n *Node) voterLocations() map[topology.NodeID]topology.Place {
	// Places tells machines apart by IP address, or by host name if the network is simulated.
	return gossip.Places(n.gossip.Members(), n.isSimulated())
}
