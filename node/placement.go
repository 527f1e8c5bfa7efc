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
//
// It returns nil, which turns that spreading off, while a node of a release before 0.4.0 could become leader. Those
// releases choose voters without regard to location, so an old and a new leader could undo each other's choices forever.
func (n *Node) voterLocations() map[topology.NodeID]topology.Place {
	members := n.gossip.Members()
	for _, m := range members {
		// All releases before 0.4.0 report their version as 0.1.0. TagCaller marks the temporary node of a command that runs a
		// pipeline on the cluster. Such a node never becomes leader, so its release does not matter.
		if m.Version == "0.1.0" && m.State == gossip.StateAlive && !slices.Contains(m.Tags, topology.TagCaller) {
			return nil
		}
	}
	// Places tells machines apart by IP address, or by host name if the network is simulated.
	return gossip.Places(members, n.isSimulated())
}
