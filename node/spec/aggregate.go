package spec

// An aggregate runs as two roles, and each node of the first serves the second too. Pure but for variables of the environment.
//
//	lines ──> NAME: partial sums of each record ──by group──> NAME-total: mode whole, adds them up ──> rows

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"weir/topology"
)

// totalSuffix ends the name of the role that adds up the partial sums of an aggregate.
const totalSuffix = "-total"

// aggregates reports whether the role is either half of an aggregate.
func (r Role) aggregates() bool { return r.Step != nil && r.Step.Aggregate != nil }

// IsTotal reports whether the role is one that Resolve has made to add up the partial sums of an aggregate. It needs no nodes of its own.
func (r Role) IsTotal() bool { return r.aggregates() && r.Mode == topology.KindWhole && !r.Stateful() }

// Total returns the role that adds up the partial sums of an aggregate; "" where the role is no aggregate.
func (f *File) Total(role string) string {
	if total := role + totalSuffix; f.Roles[total].IsTotal() {
		return total
	}
	return ""
}

// halves splits an aggregate as it is written. The first half has what concerns the input, the second what concerns the rows.
func (r Role) halves() (partial, total Role) {
	total = Role{
		Step: r.Step, Mode: topology.KindWhole, Nodes: r.Nodes, Needs: r.Needs, Every: r.Every, Zone: r.Zone, Records: r.Records, Send: r.Send,
		Copies: r.Copies,
	}
	if len(r.Step.Aggregate.By) == 0 {
		total.Nodes = 1 // there is one group, and each further node would report that it is empty
	}
	r.Every, r.Zone, r.Records, r.Send = 0, "", "", ""
	return r, total
}

// splitAggregates makes two roles of each aggregate that is one so far.
func (f *File) splitAggregates() (ps topology.Problems) {
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		r, total := f.Roles[name], name+totalSuffix
		if !r.aggregates() || r.Mode == topology.KindWhole || f.Total(name) != "" {
			continue
		}
		if _, taken := f.Roles[total]; taken || slices.Contains(f.Pipeline.Graph.Roles(), total) {
			ps = append(ps, topology.Problem{Role: total, Text: "the aggregate " + name + " needs the name " + total + ": rename that role"})
		} else if topology.CheckName(total) != nil {
			ps = append(ps, topology.Problem{Role: name, Text: "the name of the aggregate " + name + " has no room for " + totalSuffix + ": shorten it"})
		} else {
			f.split(name, total)
		}
	}
	return ps
}

// split has the ordinary output of an aggregate lead to its total, and the edges that began there begin at the total.
func (f *File) split(name, total string) {
	f.Roles[name], f.Roles[total] = f.Roles[name].halves()
	if r := f.written[name]; r.aggregates() {
		f.written[name], f.written[total] = r.halves()
		f.places[total], f.unset[total] = f.places[name], f.unset[name]
	}
	p, inner := &f.Pipeline, topology.Edge{From: name, To: total}
	moves := func(e topology.Edge) bool { return e.From == name && e.Port == "" }
	move := func(e *topology.Edge) {
		if moves(*e) {
			e.From = total
		}
	}
	edges := slices.Clone(p.Graph.Edges)
	first := slices.IndexFunc(edges, moves)
	for i := range edges {
		move(&edges[i])
	}
	if first < 0 {
		first = len(edges)
	}
	p.Graph.Edges = slices.Insert(edges, first, inner)
	for i := range p.Keys {
		move(&p.Keys[i].Edge)
	}
	for i := range p.Lossy {
		move(&p.Lossy[i].Edge)
	}
	for i := range p.Compress {
		move(&p.Compress[i].Edge)
	}
	edgeSettings{compress: p.CompressInto(name)}.addTo(p, inner) // the partial sums have values of the input
	if f.Roles[total].Nodes > 1 {
		p.Keys = append(p.Keys, topology.EdgeKey{Edge: inner, Key: topology.Key{Kind: topology.KeyField, Field: 1, Sep: "\t"}})
	}
	sortEdges(p)
}

// splitSettings gives each half of an aggregate its settings.
func splitSettings(settings map[string]string) (partial, total map[string]string) {
	partial, total = maps.Clone(settings), map[string]string{"aggregate": settings["aggregate"]}
	for _, key := range []string{"every", "zone", "copies"} {
		if value, ok := partial[key]; ok {
			total[key] = value
			delete(partial, key)
		}
	}
	return partial, total
}

// writtenName is the name that the file has for a role.
func (f *File) writtenName(role string) string {
	if f.Roles[role].IsTotal() {
		return strings.TrimSuffix(role, totalSuffix)
	}
	return role
}

// Written returns the graph and the keys of its edges as the file has them, where an aggregate is one role.
func (f *File) Written() (g topology.Graph, keys []topology.EdgeKey) {
	for _, e := range f.Pipeline.Graph.Edges {
		if !f.Roles[e.To].IsTotal() {
			e.From = f.writtenName(e.From)
			g.Edges = append(g.Edges, e)
		}
	}
	for _, k := range f.Pipeline.Keys {
		if !f.Roles[k.To].IsTotal() {
			k.From = f.writtenName(k.From)
			keys = append(keys, k)
		}
	}
	return g, keys
}

// totalName matches what may be the name of a total in a sentence.
var totalName = regexp.MustCompile(`[\w-]+` + totalSuffix + `[\w-]*`)

// asWritten rewords a sentence about roles, so that it names only those of the file.
func (f *File) asWritten(text string) string {
	for _, name := range totalName.FindAllString(text, -1) {
		if own := f.writtenName(name); own != name {
			text = strings.NewReplacer(own+" -> "+name, own, "role "+name+" has mode: whole", "role "+own+" is an aggregate").Replace(text)
		}
	}
	return totalName.ReplaceAllStringFunc(text, f.writtenName)
}
