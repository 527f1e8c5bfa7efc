package plan

// An aggregate runs as two roles, and each node of the first serves the second too.
//
//	lines ──> NAME: partial sums of each record ──by group──> NAME-total: mode whole, adds them up ──> rows

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/topology"
)

// splitAggregates makes two roles of each aggregate that is one so far.
func splitAggregates(f *pipefile.File) (ps topology.Problems) {
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		r, total := f.Roles[name], name+pipefile.TotalSuffix
		if !step.TraitsOf(r.Step).Sums || r.Mode == topology.KindWhole || f.TotalOf(name) != "" {
			continue
		}
		if _, taken := f.Roles[total]; taken || slices.Contains(f.Pipeline.Graph.Roles(), total) {
			ps = append(ps, topology.Problem{Role: total, Text: "the aggregate " + name + " needs the name " + total + ": rename that role"})
		} else if topology.CheckName(total) != nil {
			ps = append(ps, topology.Problem{Role: name, Text: "the name of the aggregate " + name + " has no room for " + pipefile.TotalSuffix + ": shorten it"})
		} else {
			split(f, name, total)
		}
	}
	return ps
}

// split has the ordinary output of an aggregate lead to its total, and the edges that began there begin at the total.
func split(f *pipefile.File, name, total string) {
	f.AddTotal(name)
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
	if with := p.CompressInto(name); with != "" && with != topology.CompressAuto { // The partial sums have values of the input.
		p.Compress = append(p.Compress, topology.EdgeCompress{Edge: inner, With: with})
	}
	if f.Roles[total].Nodes > 1 {
		p.Keys = append(p.Keys, topology.EdgeKey{Edge: inner, Key: topology.Key{Kind: topology.KeyField, Field: 1, Sep: "\t"}})
	}
	pipefile.SortEdgeSettings(p)
}

// DeclaredGraph returns the graph and the keys of its edges as the file has them, where an aggregate is one role.
func (p *Plan) DeclaredGraph() (g topology.Graph, keys []topology.EdgeKey) {
	for _, e := range p.file.Pipeline.Graph.Edges {
		if p.of(e.To).kind != KindTotal {
			e.From = p.file.DeclaredName(e.From)
			g.Edges = append(g.Edges, e)
		}
	}
	for _, k := range p.file.Pipeline.Keys {
		if p.of(k.To).kind != KindTotal {
			k.From = p.file.DeclaredName(k.From)
			keys = append(keys, k)
		}
	}
	return g, keys
}

// totalName matches what may be the name of a total in a sentence.
var totalName = regexp.MustCompile(`[\w-]+` + pipefile.TotalSuffix + `[\w-]*`)

// asWritten rewords a sentence about roles, so that it names only those of the file.
func (p *Plan) asWritten(text string) string {
	for _, name := range totalName.FindAllString(text, -1) {
		if own := p.file.DeclaredName(name); own != name {
			text = strings.NewReplacer(own+" -> "+name, own, "role "+name+" has mode: whole", "role "+own+" is an aggregate").Replace(text)
		}
	}
	return totalName.ReplaceAllStringFunc(text, p.file.DeclaredName)
}
