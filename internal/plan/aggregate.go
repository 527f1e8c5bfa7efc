package plan

// An aggregate runs as two roles, like the combiner and the reducer of MapReduce. The first role keeps the declared
// name, and computes a partial sum for each group of lines in a record. The second role is generated, and is called the
// total. It is a whole-input role ("mode: whole"), so it stores its entire input, and then adds up the partial sums.
// Every node of the first role also serves the total.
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

// splitAggregates splits each aggregate that is still a single role into two roles. It returns a problem for each
// aggregate for which the name NAME-total is already taken or too long.
func splitAggregates(f *pipefile.File) (problems topology.Problems) {
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		r, total := f.Roles[name], name+pipefile.TotalSuffix
		// The trait Sums marks an aggregate. An aggregate is not split if it has "mode: whole" itself, and so keeps its own
		// state, or if it already has its total.
		if !step.TraitsOf(r.Step).Sums || r.Mode == topology.KindWhole || f.TotalOf(name) != "" {
			continue
		}
		if _, taken := f.Roles[total]; taken || slices.Contains(f.Pipeline.Graph.Roles(), total) {
			problems = append(problems, topology.Problem{Role: total, Text: "the aggregate " + name + " needs the name " + total + ": rename that role"})
		} else if topology.CheckName(total) != nil {
			problems = append(problems, topology.Problem{Role: name,
				Text: "the name of the aggregate " + name + " is too long to append " + pipefile.TotalSuffix + ": shorten it"})
		} else {
			splitAggregate(f, name, total)
		}
	}
	return problems
}

// splitAggregate inserts the total after an aggregate. The aggregate's default output then leads to the total, and the
// edges that started at that output start at the total, together with their settings.
func splitAggregate(f *pipefile.File, name, total string) {
	f.AddTotal(name)
	p, innerEdge := &f.Pipeline, topology.Edge{From: name, To: total}
	isMainOutput := func(e topology.Edge) bool { return e.From == name && e.Port == "" }
	moveToTotal := func(e *topology.Edge) {
		if isMainOutput(*e) {
			e.From = total
		}
	}
	edges := slices.Clone(p.Graph.Edges)
	first := slices.IndexFunc(edges, isMainOutput)
	for i := range edges {
		moveToTotal(&edges[i])
	}
	if first < 0 {
		first = len(edges)
	}
	p.Graph.Edges = slices.Insert(edges, first, innerEdge)
	moveEdgeSettings(p, moveToTotal)
	// Partial sums contain values from the input, so the compression that the user chose for the input applies to them too.
	if compression := p.CompressInto(name); compression != "" && compression != topology.CompressAuto {
		p.Compress = append(p.Compress, topology.EdgeCompress{Edge: innerEdge, Compression: compression})
	}
	// The first tab-separated field of a partial sum identifies its group. If the total has several nodes, route by that
	// field, so that each group is added up on one node.
	if f.Roles[total].Nodes > 1 {
		p.Keys = append(p.Keys, topology.EdgeKey{Edge: innerEdge, Key: topology.Key{Kind: topology.KeyField, Field: 1, Sep: "\t"}})
	}
	pipefile.SortEdgeSettings(p)
}

// DeclaredGraph returns the graph and the routing keys of its edges as the user declared them, with each aggregate as a
// single role.
func (p *Plan) DeclaredGraph() (g topology.Graph, keys []topology.EdgeKey) {
	for _, e := range p.file.Pipeline.Graph.Edges {
		if p.role(e.To).kind != KindTotal {
			e.From = p.file.DeclaredName(e.From)
			g.Edges = append(g.Edges, e)
		}
	}
	for _, k := range p.file.Pipeline.Keys {
		if p.role(k.To).kind != KindTotal {
			k.From = p.file.DeclaredName(k.From)
			keys = append(keys, k)
		}
	}
	return g, keys
}

// totalNamePattern matches the words of a message that may be the name of a total.
var totalNamePattern = regexp.MustCompile(`[\w-]+` + pipefile.TotalSuffix + `[\w-]*`)

// withDeclaredNames rewrites a message so that it names only roles that the user declared, and no generated totals.
func (p *Plan) withDeclaredNames(text string) string {
	for _, name := range totalNamePattern.FindAllString(text, -1) {
		if declared := p.file.DeclaredName(name); declared != name {
			text = strings.NewReplacer(declared+" -> "+name, declared, "role "+name+" has mode: whole", "role "+declared+" is an aggregate").Replace(text)
		}
	}
	return totalNamePattern.ReplaceAllStringFunc(text, p.file.DeclaredName)
}
