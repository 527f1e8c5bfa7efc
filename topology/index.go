package topology

// Index answers questions about a pipeline at once. The methods of Pipeline and Graph go through all edges for each answer, so a loop
// over roles or edges asks an Index. It does not see later changes of the pipeline. Callers must not change the slices that it returns.
type Index struct {
	in, out  map[string][]Edge
	edges    map[Edge]bool
	keys     map[Edge]Key
	lossy    map[Edge]Lossy
	compress map[Edge]Compression
	gathers  map[string]Gather
	kinds    map[string]Kind
}

// Index indexes the pipeline, which need not be valid.
func (p Pipeline) Index() *Index {
	x := &Index{
		in: make(map[string][]Edge), out: make(map[string][]Edge), edges: make(map[Edge]bool, len(p.Graph.Edges)),
		keys: make(map[Edge]Key), lossy: make(map[Edge]Lossy), gathers: make(map[string]Gather), kinds: make(map[string]Kind),
		compress: make(map[Edge]Compression),
	}
	for _, e := range p.Graph.Edges {
		x.in[e.To], x.out[e.From], x.edges[e] = append(x.in[e.To], e), append(x.out[e.From], e), true
	}
	for _, k := range p.Keys {
		x.keys[k.Edge] = k.Key
	}
	for _, l := range p.Lossy {
		x.lossy[l.Edge] = l.Drops
	}
	for _, c := range p.Compress {
		x.compress[c.Edge] = c.With
	}
	for _, r := range p.Roles {
		x.gathers[r.Name], x.kinds[r.Name] = r.Gather, r.Kind
	}
	return x
}

// In is Graph.In.
func (x *Index) In(role string) []Edge { return x.in[role] }

// Out is Graph.Out.
func (x *Index) Out(role string) []Edge { return x.out[role] }

// Has reports whether the graph has an edge.
func (x *Index) Has(e Edge) bool { return x.edges[e] }

// LossyOf is Pipeline.LossyOf.
func (x *Index) LossyOf(e Edge) Lossy { return x.lossy[e] }

// CompressOf is Pipeline.CompressOf.
func (x *Index) CompressOf(e Edge) Compression { return x.compress[e] }

// Key is Pipeline.Key.
func (x *Index) Key(e Edge) (Key, bool) {
	if key, ok := x.gathers[e.To].key(); ok {
		return key, true
	}
	key, ok := x.keys[e]
	return key, ok
}

// Downstream returns the roles that one or more edges lead to from these roles. It does not go on from a role for which stop, if it is
// not nil, reports true.
func (x *Index) Downstream(stop func(role string) bool, roles ...string) map[string]bool {
	return walk(x.out, func(e Edge) string { return e.To }, stop, roles)
}

// Upstream is Downstream against the direction of the edges.
func (x *Index) Upstream(stop func(role string) bool, roles ...string) map[string]bool {
	return walk(x.in, func(e Edge) string { return e.From }, stop, roles)
}

func walk(edges map[string][]Edge, end func(Edge) string, stop func(string) bool, roles []string) map[string]bool {
	found := make(map[string]bool)
	for open := append([]string(nil), roles...); len(open) > 0; open = open[1:] {
		for _, e := range edges[open[0]] {
			if role := end(e); !found[role] {
				if found[role] = true; stop == nil || !stop(role) {
					open = append(open, role)
				}
			}
		}
	}
	return found
}
