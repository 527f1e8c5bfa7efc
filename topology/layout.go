package topology

import (
	"cmp"
	"hash/fnv"
	"slices"
)

const (
	// maxMeshLinks is the largest number of node pairs (16 x 16) for which an edge is a full mesh, with a link for each
	// pair. Each link costs a stream, and two goroutines at either end.
	maxMeshLinks = 256
	// peersPerNode is how many peers each node selects on an edge that is too large for a full mesh. With 8, the
	// failure of one peer shifts little load to each of the others.
	peersPerNode = 8
)

// ComputeFor returns the part of the cluster's layout that concerns the node self: the links on which it sends or
// receives. A link is a stream that carries the records of one graph edge from a node of the upstream role to a node of
// the downstream role. The pipelines must be valid, and the roster must not list a node twice. Each node computes its
// own links without coordination, so all nodes of a cluster must use the same algorithm.
//
// An edge with at most 256 pairs of nodes is a full mesh. On a larger edge, every node selects 8 nodes of the other
// role by rendezvous hashing, and a link exists if either end selected the other. When a node leaves, each node
// that had selected it therefore gets at most one new link, and all other links are unaffected. A keyed edge is
// always a full mesh, because any node may own a record's key.
func ComputeFor(pipelines []Pipeline, roster []Node, self NodeID) Layout {
	nodes := make([]hashedNode, len(roster))
	for i, n := range roster {
		nodes[i] = hashedNode{n, hashString(string(n.ID))}
	}
	i := slices.IndexFunc(nodes, func(n hashedNode) bool { return n.ID == self })
	if i < 0 {
		return Layout{}
	}
	var links []Link
	for _, p := range pipelines {
		builder := linkBuilder{p, p.Index(), nodes, make(map[string][]hashedNode), make(map[string]bool)}
		for _, role := range p.Graph.Roles() {
			builder.localRoles[role] = p.ServedBy(nodes[i].Node, role)
		}
		for _, e := range p.Graph.Edges {
			links = builder.appendLinks(links, e, nodes[i])
		}
	}
	slices.SortFunc(links, Link.Compare)
	return Layout{slices.Compact(links)} // a link from self to self is found once from each end
}

// Compare orders links by pipeline, edge and nodes.
func (l Link) Compare(m Link) int {
	return cmp.Or(
		cmp.Compare(l.Pipeline, m.Pipeline),
		cmp.Compare(l.Edge.From, m.Edge.From),
		cmp.Compare(l.Edge.Port, m.Edge.Port),
		cmp.Compare(l.Edge.To, m.Edge.To),
		cmp.Compare(l.From, m.From),
		cmp.Compare(l.To, m.To),
	)
}

// Diff compares two layouts. It returns the links to open, which are only in new, and the links to drain, which are
// only in old.
func Diff(old, new Layout) (open, drain []Link) {
	a, b := old.Links, new.Links
	for len(a) > 0 && len(b) > 0 {
		switch c := a[0].Compare(b[0]); {
		case c < 0:
			drain, a = append(drain, a[0]), a[1:]
		case c > 0:
			open, b = append(open, b[0]), b[1:]
		default:
			a, b = a[1:], b[1:]
		}
	}
	return append(open, b...), append(drain, a...)
}

// hashedNode is a node with the precomputed hash of its ID.
type hashedNode struct {
	Node
	hash uint64
}

// linkBuilder computes the local node's links for one pipeline.
type linkBuilder struct {
	pipeline    Pipeline
	index       *Index                  // looks up whether an edge of pipeline is keyed
	nodes       []hashedNode            // the entire roster
	nodesByRole map[string][]hashedNode // cache for nodesServing
	localRoles  map[string]bool         // the roles that the local node serves
}

// nodesServing returns the nodes of the roster that serve a role.
func (b linkBuilder) nodesServing(role string) []hashedNode {
	nodes, ok := b.nodesByRole[role]
	if !ok {
		for _, n := range b.nodes {
			if b.pipeline.ServedBy(n.Node, role) {
				nodes = append(nodes, n)
			}
		}
		b.nodesByRole[role] = nodes
	}
	return nodes
}

// appendLinks appends the links of edge e on which self is the sender or the receiver.
func (b linkBuilder) appendLinks(links []Link, e Edge, self hashedNode) []Link {
	sends, receives := b.localRoles[e.From], b.localRoles[e.To]
	if !sends && !receives {
		return links
	}
	senders, receivers := b.nodesServing(e.From), b.nodesServing(e.To)
	edgeHash := hashString(b.pipeline.Name + "\x00" + e.String())
	_, keyed := b.index.Key(e)
	fullMesh := keyed || len(senders)*len(receivers) <= maxMeshLinks
	if sends {
		for _, receiver := range linkedPeers(edgeHash, fullMesh, self, senders, receivers) {
			links = append(links, Link{b.pipeline.Name, e, self.ID, receiver})
		}
	}
	if receives {
		for _, sender := range linkedPeers(edgeHash, fullMesh, self, receivers, senders) {
			links = append(links, Link{b.pipeline.Name, e, sender, self.ID})
		}
	}
	return links
}

// linkedPeers returns the nodes at the other end of an edge that have a link with self, which in a full mesh is all of
// them. ownRoleNodes lists the nodes at self's end of the edge, and otherRoleNodes those at the other end.
func linkedPeers(edgeHash uint64, fullMesh bool, self hashedNode, ownRoleNodes, otherRoleNodes []hashedNode) []NodeID {
	var ids []NodeID
	for _, o := range otherRoleNodes {
		if fullMesh || selectsPeer(edgeHash, self, o, otherRoleNodes) || selectsPeer(edgeHash, o, self, ownRoleNodes) {
			ids = append(ids, o.ID)
		}
	}
	return ids
}

// selectsPeer reports whether selector selects peer. Each candidate gets a rendezvous score, a hash of the edge, the
// selector and the candidate, and the peersPerNode highest scores are selected. Ties go to the lower node ID.
func selectsPeer(edgeHash uint64, selector, peer hashedNode, candidates []hashedNode) bool {
	score := mix64(edgeHash + selector.hash + peer.hash)
	rank := 0
	for _, n := range candidates {
		s := mix64(edgeHash + selector.hash + n.hash)
		if s > score || s == score && n.ID < peer.ID {
			rank++
		}
		if rank == peersPerNode {
			return false
		}
	}
	return true
}

// hashString returns a hash that is identical in every process and on every machine.
func hashString(s string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(s))
	return mix64(h.Sum64())
}

// mix64 is the finalizer of SplitMix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
// Flipping any bit of x flips about half the bits of the result.
func mix64(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
