package topology

import (
	"cmp"
	"hash/fnv"
	"slices"
)

const (
	// meshLinksMax is how many links an edge may have with a link for every pair of nodes: 16 x 16. A link costs a stream
	// and two goroutines at either end.
	meshLinksMax = 256
	// picksMax is how many nodes each node picks on a larger edge. With 8, the death of one moves little load to each of
	// the others.
	picksMax = 8
)

// ComputeFor returns the links of node self. The pipelines must be valid, and the roster must not have a node twice. All nodes
// of a cluster must use the same algorithm, because each computes its own links.
//
// If an edge connects at most 256 pairs of nodes, it has a link for each pair. On a larger edge every node picks 8 nodes of the
// other role by rendezvous hashing, and a link exists if either end picked the other. So when a node leaves, each node that
// had picked it gets at most one new link, and all other links stay. A keyed edge always has a link for each pair.
func ComputeFor(pipelines []Pipeline, roster []Node, self NodeID) Layout {
	nodes := make([]hashed, len(roster))
	for i, n := range roster {
		nodes[i] = hashed{n, hashString(string(n.ID))}
	}
	i := slices.IndexFunc(nodes, func(n hashed) bool { return n.ID == self })
	if i < 0 {
		return Layout{}
	}
	var links []Link
	for _, p := range pipelines {
		c := computation{p, p.Index(), nodes, make(map[string][]hashed), make(map[string]bool)}
		for _, role := range p.Graph.Roles() {
			c.mine[role] = p.ServedBy(nodes[i].Node, role)
		}
		for _, e := range p.Graph.Edges {
			links = c.appendLinks(links, e, nodes[i])
		}
	}
	slices.SortFunc(links, Link.Compare)
	return Layout{slices.Compact(links)} // a link of self to itself was found from both ends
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

// Diff returns the links that are only in new, and those that are only in old.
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

// hashed is a node with the hash of its ID.
type hashed struct {
	Node
	hash uint64
}

// computation computes the links of one pipeline.
type computation struct {
	pipeline Pipeline
	index    *Index
	nodes    []hashed
	serving  map[string][]hashed // by role, filled by nodesOf
	mine     map[string]bool     // the roles of the node whose links these are
}

func (c computation) nodesOf(role string) []hashed {
	ns, ok := c.serving[role]
	if !ok {
		for _, n := range c.nodes {
			if c.pipeline.ServedBy(n.Node, role) {
				ns = append(ns, n)
			}
		}
		c.serving[role] = ns
	}
	return ns
}

// appendLinks appends the links that node me has on edge e.
func (c computation) appendLinks(links []Link, e Edge, me hashed) []Link {
	sends, receives := c.mine[e.From], c.mine[e.To]
	if !sends && !receives {
		return links
	}
	from, to := c.nodesOf(e.From), c.nodesOf(e.To)
	edge := hashString(c.pipeline.Name + "\x00" + e.String())
	_, keyed := c.index.Key(e)
	mesh := keyed || len(from)*len(to) <= meshLinksMax
	if sends {
		for _, t := range peers(edge, mesh, me, from, to) {
			links = append(links, Link{c.pipeline.Name, e, me.ID, t})
		}
	}
	if receives {
		for _, f := range peers(edge, mesh, me, to, from) {
			links = append(links, Link{c.pipeline.Name, e, f, me.ID})
		}
	}
	return links
}

// peers returns the nodes in other to which me has a link: with mesh all of them. mine are the nodes of the same role as me.
func peers(edge uint64, mesh bool, me hashed, mine, other []hashed) []NodeID {
	var ids []NodeID
	for _, o := range other {
		if mesh || picks(edge, me, o, other) || picks(edge, o, me, mine) {
			ids = append(ids, o.ID)
		}
	}
	return ids
}

// picks reports whether a picks b: b is one of the picksMax nodes in among with the highest scores.
func picks(edge uint64, a, b hashed, among []hashed) bool {
	score := mix(edge + a.hash + b.hash)
	better := 0
	for _, n := range among {
		s := mix(edge + a.hash + n.hash)
		if s > score || s == score && n.ID < b.ID {
			better++
		}
		if better == picksMax {
			return false
		}
	}
	return true
}

// hashString returns the same hash in every process and on every machine.
func hashString(s string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(s))
	return mix(h.Sum64())
}

// mix is the finalizer of SplitMix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014). Each bit of x
// changes half of the bits of the result.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
