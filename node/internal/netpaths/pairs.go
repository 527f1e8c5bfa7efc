// Package netpaths combines the routes of single nodes into a view of the cluster's network: which pairs of nodes need a
// path, which path they have, and which nodes can vote together. It does no I/O.
package netpaths

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/stream/mux"
	"weir/topology"
)

// Report is one node's view of the network.
type Report struct {
	Addr      string                        `json:"addr"` // the node's own address at present
	Routes    map[topology.NodeID]mux.Route `json:"routes"`
	Forwarded uint64                        `json:"forwarded"` // packets that it has relayed
	Dropped   uint64                        `json:"dropped"`   // packets that did not fit into its relay queues
}

// NeededPeers returns the nodes to which self needs a path, each with the most important reason.
func NeededPeers(s *state.State, self topology.NodeID) map[topology.NodeID]string {
	needed := make(map[topology.NodeID]string)
	for _, n := range s.Roster {
		switch {
		case s.IsVoter(self) && s.IsVoter(n.ID):
			needed[n.ID] = "votes"
		case self == s.Leader || n.ID == s.Leader:
			needed[n.ID] = "leader"
		}
	}
	var running []topology.Pipeline
	for _, p := range s.Pipelines {
		if p.Failed != nil {
			continue
		}
		running = append(running, p.WithDraining())
		for _, shard := range p.Shards {
			if shard.Owner.Node == self || shard.Backup.Node == self {
				needed[shard.Owner.Node], needed[shard.Backup.Node] = "state", "state"
			}
		}
	}
	for _, l := range topology.ComputeFor(running, s.Roster, self).Links {
		if !s.Spare(l) { // Spare means a standby link.
			needed[l.From], needed[l.To] = "records", "records"
		}
	}
	delete(needed, self)
	delete(needed, "")
	return needed
}

// Summarize describes each pair of nodes that needs a path. reports lacks the nodes that did not respond.
func Summarize(s *state.State, reports map[topology.NodeID]Report) api.Network {
	network := api.Network{Paths: []api.NetworkPath{}, Relays: []api.NetworkRelay{}}
	roster := slices.SortedFunc(slices.Values(s.Roster), func(a, b topology.Node) int { return cmp.Compare(a.ID, b.ID) })
	for _, node := range roster {
		needed := NeededPeers(s, node.ID)
		for _, id := range slices.Sorted(maps.Keys(needed)) {
			if peer, inRoster := s.Node(id); inRoster && node.ID < id {
				path := describePair(node, peer, reports)
				path.For = needed[id]
				network.Paths = append(network.Paths, path)
			}
		}
		if r := reports[node.ID]; r.Forwarded+r.Dropped > 0 {
			network.Relays = append(network.Relays, api.NetworkRelay{Node: string(node.ID), Forwarded: r.Forwarded, Dropped: r.Dropped})
		}
	}
	return network
}

// describePair merges what the two ends report. If they differ, the worse path counts.
func describePair(a, b topology.Node, reports map[topology.NodeID]Report) api.NetworkPath {
	toB, aKnows := reports[a.ID].Routes[b.ID]
	toA, bKnows := reports[b.ID].Routes[a.ID]
	path := api.NetworkPath{
		Node: string(a.ID), Addr: cmp.Or(toA.Addr, reports[a.ID].Addr, a.Addr),
		Peer: string(b.ID), PeerAddr: cmp.Or(toB.Addr, reports[b.ID].Addr, b.Addr),
		RTTMS: float64(max(toA.RTT, toB.RTT)) / float64(time.Millisecond),
	}
	openPort := fmt.Sprintf("let UDP from %s reach %s at %s, or give %[2]s a reachable address with --advertise", a.ID, b.ID, path.PeerAddr)
	switch relay := cmp.Or(toB.Relay, toA.Relay); {
	case !aKnows && !bKnows:
		path.Path, path.Remedy = "unknown", "check that both nodes are running"
	case toA.Missing || toB.Missing:
		path.Path, path.Remedy, path.RTTMS = "missing", openPort, 0
	case relay != "":
		path.Path, path.Remedy, path.Relay = "relayed", openPort, string(relay)
	case toA.SSH || toB.SSH:
		path.Path, path.Remedy = "ssh", "allow UDP between the two machines"
	default:
		path.Path = "direct"
	}
	return path
}
