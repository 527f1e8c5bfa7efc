package node

import (
	"net"
	"os"
	"slices"

	"weir/gossip"
	"weir/topology"
)

// simulated reports whether the node has something else in place of a UDP socket.
func (n *Node) simulated() bool {
	_, onSocket := n.conn.(*net.UDPConn)
	return !onSocket
}

// hostName returns the name of the node's machine, or "" if it has none.
func (n *Node) hostName() string {
	if n.cfg.Hooks != nil {
		return n.cfg.Hooks.Machine
	}
	if n.simulated() {
		return ""
	}
	name, _ := os.Hostname() // Without a name, the address tells machines apart.
	return name
}

// voterPlaces returns the places over which voters are spread. There are none while a release before 0.4.0 could lead: it would move
// the votes back, and the two leaders could take turns for ever.
func (n *Node) voterPlaces() map[topology.NodeID]topology.Place {
	members := n.gossip.Members()
	for _, m := range members {
		if m.Version == "0.1.0" && m.State == gossip.StateAlive && !slices.Contains(m.Tags, topology.TagCaller) {
			return nil
		}
	}
	return gossip.Places(members, n.simulated())
}
