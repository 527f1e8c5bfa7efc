package topology

// Index provides constant-time lookups of a pipeline's edges and their settings. The equivalent methods of Pipeline
// and Graph scan all edges on every call, so code that loops over roles or edges should use an Index instead.
//
// An Index is a snapshot, and does not reflect later changes to the pipeline. Callers must not modify the slices
// that it returns.
type Index struct {
	in, out     map[string][]Edge // inbound and outbound edges, by role name
	edges       map[Edge]bool
	routingKeys map[Edge]Key
	lossy       map[Edge]Lossy // the drop policy of each lossy edge
	compression map[Edge]Compression
	// assemblyModes says, by role name, whether a role is a merge, an ordered role, or neither.
	assemblyModes map[string]Assembly
	kinds         map[string]Kind // by role name: tap, sink, or a type of handler
}

// Index builds an Index of the pipeline, which need not be valid.
func (p Pipeline) Index() *Index {
	x := &Index{
		in: make(map[string][]Edge), out: make(map[string][]Edge), edges: make(map[Edge]bool, len(p.Graph.Edges)),
		routingKeys: make(map[Edge]Key), lossy: make(map[Edge]Lossy), assemblyModes: make(map[string]Assembly), kinds: make(map[string]Kind),
		compression: make(map[Edge]Compression),
	}
	for _, e := range p.Graph.Edges {
		x.in[e.To], x.out[e.From], x.edges[e] = append(x.in[e.To], e), append(x.out[e.From], e), true
	}
	for _, k := range p.Keys {
		x.routingKeys[k.Edge] = k.Key
	}
	for _, l := range p.Lossy {
		x.lossy[l.Edge] = l.DropPolicy
	}
	for _, c := range p.Compress {
		x.compression[c.Edge] = c.Compression // With is the edge's compression mode.
	}
	for _, r := range p.Roles {
		x.assemblyModes[r.Name], x.kinds[r.Name] = r.Assembly, r.Kind
	}
	return x
}

// In returns the inbound edges of a role, like Graph.In.
func (x *Index) In(role string) []Edge { return x.in[role] }

// Out returns the outbound edges of a role, like Graph.Out.
func (x *Index) Out(role string) []Edge { return x.out[role] }

// Has reports whether the graph contains the edge.
func (x *Index) Has(e Edge) bool { return x.edges[e] }

// LossyOf returns the drop policy of an edge, or "" if the edge is not lossy.
func (x *Index) LossyOf(e Edge) Lossy { return x.lossy[e] }

// CompressOf returns the compression mode of an edge, or "" for CompressAuto.
func (x *Index) CompressOf(e Edge) Compression { return x.compression[e] }

// Key returns the routing key of an edge, and whether it has one. If the receiving role merges or orders its input, all
// its inbound edges have an implicit key, which sends records that belong together to the same node.
func (x *Index) Key(e Edge) (Key, bool) {
	if key, ok := x.assemblyModes[e.To].implicitKey(); ok {
		return key, true
	}
	key, ok := x.routingKeys[e]
	return key, ok
}

// Downstream returns the set of roles that are reachable from the given roles over one or more edges. If stop is
// not nil, a role for which it returns true is included, but the search does not continue past it.
func (x *Index) Downstream(stop func(role string) bool, roles ...string) map[string]bool {
	return reachableRoles(x.out, func(e Edge) string { return e.To }, stop, roles)
}

// Upstream is like Downstream, but follows the edges backward.
func (x *Index) Upstream(stop func(role string) bool, roles ...string) map[string]bool {
	return reachableRoles(x.in, func(e Edge) string { return e.From }, stop, roles)
}

// reachableRoles runs a breadth-first search from roles. farEnd returns the role to which the search follows an
// edge.
func reachableRoles(edges map[string][]Edge, farEnd func(Edge) string, stop func(string) bool, roles []string) map[string]bool {
	found := make(map[string]bool)
	for queue := append([]string(nil), roles...); len(queue) > 0; queue = queue[1:] {
		for _, e := range edges[queue[0]] {
			if role := farEnd(e); !found[role] {
				if found[role] = true; stop == nil || !stop(role) {
					queue = append(queue, role)
				}
			}
		}
	}
	return found
}
