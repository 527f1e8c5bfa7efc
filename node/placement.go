package node

import (
	"net"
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
	// Under the simulator, Hooks has the name of the simulated machine.
	if n.cfg.Hooks != nil {
		return n.cfg.Hooks.Machine
	}
	if n.isSimulated() {
		return ""
	}
	name, _ := os.Hostname() // without a name, machines are told apart by address
	return name
}

// voterLocations returns the failure domains (zone and machine) of each node, across which the orchestrator spreads
// the voters.
//
// It returns nil while a node of a release before 0.4.0 could become leader. All those releases report the version
// 0.1.0. Such a leader would undo the choice of voters, and the old and the new leader could undo each other's changes
// forever. A command that runs a pipeline joins as a temporary node, tagged topology.TagCaller. Such a node never
// leads, and does not count.
func (n *Node) voterLocations() map[topology.NodeID]topology.Place {
	members := n.gossip.Members()
	for _, m := range members {
		if m.Version == "0.1.0" && m.State == gossip.StateAlive && !slices.Contains(m.Tags, topology.TagCaller) {
			return nil
		}
	}
	return gossip.Places(members, n.isSimulated())
}
