package plan

// This file decides which edges carry slices of tables. Slices start at a tap with `records: table`. A function or a Parquet
// sink takes them if it gets nothing else, and such a function emits slices too. All other edges from those roles start at
// a converter instead, which emits JSON lines:
//
//	in ──slices──> score ──slices──> out.parquet
//	                 └─────slices──> score-rows ──lines──> any other role

import (
	"cmp"
	"maps"
	"slices"

	"weir/internal/connector"
	"weir/internal/pipefile"
	"weir/internal/record/tableslice"
	"weir/topology"
)

// Tables is the framing of a role that emits slices.
const Tables = tableslice.Framing

// EmitsSlices reports whether the results of a role are slices.
func (p *Plan) EmitsSlices(name string) bool { return p.role(name).Records == Tables }

// GetsSlices reports whether the input of a role is slices. It may also get lines, as when dead letters are replayed.
func (p *Plan) GetsSlices(name string) bool {
	in := p.index.In(name)
	return len(in) > 0 && !slices.ContainsFunc(in, func(e topology.Edge) bool { return !p.carriesSlices(e) })
}

func (p *Plan) carriesSlices(e topology.Edge) bool {
	return p.EmitsSlices(e.From) && e.Port != topology.PortErr
}

// ConvertsSlices reports whether a role is a converter.
func (p *Plan) ConvertsSlices(name string) bool {
	return slices.ContainsFunc(p.index.In(name), p.file.IsConverterEdge)
}

// ConvertersOf returns the converters that each node of a role also serves.
func (p *Plan) ConvertersOf(name string) (converters []string) {
	for _, e := range p.index.Out(name) {
		if p.file.IsConverterEdge(e) {
			converters = append(converters, e.To)
		}
	}
	return converters
}

// ConvertsTapSlices reports whether a converter follows a tap directly, so that its rows have the numbers of their files.
func (p *Plan) ConvertsTapSlices(name string) bool {
	return !slices.ContainsFunc(p.index.In(name), func(e topology.Edge) bool { return p.role(e.From).Tap == nil })
}

// MaxSliceRows returns the most rows in a slice of a tap, or 0 for any role but a tap with `records: table`.
func (p *Plan) MaxSliceRows(name string) int {
	if r := p.role(name); r.Tap != nil && r.Records == Tables {
		return r.sliceRows()
	}
	return 0
}

// sliceRows returns the most rows in a slice of a tap.
func (r *roleInfo) sliceRows() int { return cmp.Or(r.Rows, r.Tap.Rows, tableslice.DefaultRows) }

// canTakeSlices reports whether a role would take slices if it got nothing else.
func (r *roleInfo) canTakeSlices() bool {
	isParquetSink := connector.IsParquet(r.sinkTraits.File) || connector.IsParquet(r.sinkTraits.Objects) && r.sinkTraits.Rotates
	return isParquetSink || r.Function != nil && !r.TakesBatchFrames()
}

// takesSlices reports whether the edges into a role need no converter. Dead letters are always converted.
func (p *Plan) takesSlices(name string) bool {
	return p.role(name).canTakeSlices() && p.GetsSlices(name) &&
		!slices.ContainsFunc(p.index.In(name), func(e topology.Edge) bool { return !IsResultEdge(e) })
}

// resolveTables gives the framing Tables to the functions that take slices, and inserts the converters.
func resolveTables(f *pipefile.File) (problems topology.Problems) {
	if !slices.ContainsFunc(slices.Collect(maps.Values(f.Roles)), func(r pipefile.Role) bool { return r.Records == Tables }) {
		return nil
	}
	p := buildPlan(f, RunMode{})
	for queue := slices.Clone(p.names); len(queue) > 0; queue = queue[1:] {
		if r := p.role(queue[0]); r.Function != nil && r.Records == "" && p.takesSlices(queue[0]) {
			r.Records = Tables
			f.Roles[queue[0]] = r.Role
			for _, e := range p.index.Out(queue[0]) {
				queue = append(queue, e.To)
			}
		}
	}
	var edges []topology.Edge
	for _, e := range f.Pipeline.Graph.Edges {
		if !p.carriesSlices(e) || p.takesSlices(e.To) || f.IsConverterEdge(e) {
			edges = append(edges, e)
			continue
		}
		toConverter := topology.Edge{From: e.From, Port: e.Port, To: pipefile.ConverterName(e.From, e.Port)}
		if !slices.Contains(edges, toConverter) {
			if text := p.converterNameProblem(toConverter); text != "" {
				return topology.Problems{{Role: e.From, Text: text}}
			}
			f.AddConverter(e.From, e.Port)
			edges = append(edges, toConverter)
		}
		edges = append(edges, moveEdge(&f.Pipeline, e, toConverter.To))
	}
	f.Pipeline.Graph.Edges = edges
	pipefile.SortEdgeSettings(&f.Pipeline)
	return nil
}

func (p *Plan) converterNameProblem(toConverter topology.Edge) string {
	role, name := toConverter.From, toConverter.To
	if p.roles[name] != nil || slices.Contains(p.Roles(), name) {
		return "role " + role + " needs the name " + name + " for turning its tables into lines: rename that role"
	}
	if topology.CheckName(name) != nil {
		return "the name of role " + role + " is too long to name the role " + name + ", which turns its tables into lines: shorten it"
	}
	return ""
}

// moveEdge returns the edge that starts at the default port of a converter in place of e, and gives it the settings of e.
func moveEdge(p *topology.Pipeline, e topology.Edge, converter string) topology.Edge {
	moved := topology.Edge{From: converter, To: e.To}
	moveEdgeSettings(p, func(setting *topology.Edge) {
		if *setting == e {
			*setting = moved
		}
	})
	return moved
}

// moveEdgeSettings lets move change the edge to which each routing key, lossiness and compression of p applies.
func moveEdgeSettings(p *topology.Pipeline, move func(*topology.Edge)) {
	for i := range p.Keys {
		move(&p.Keys[i].Edge)
	}
	for i := range p.Lossy {
		move(&p.Lossy[i].Edge)
	}
	for i := range p.Compress {
		move(&p.Compress[i].Edge)
	}
}

// checkTables rejects what works on single lines, and would get slices. lintTableFunction does that for functions.
func (p *Plan) checkTables() (problems topology.Problems) {
	for _, k := range p.file.Pipeline.Keys {
		if !k.Key.IsForAssembly() && p.carriesSlices(k.Edge) && p.role(k.To).Function == nil {
			problems = append(problems, topology.Problem{Role: k.To, Text: "the edge " + k.Edge.String() +
				" has a key, but carries the slices of records: table, whose rows have different keys: remove the key, or use records: block"})
		}
	}
	for _, name := range p.names {
		if p.role(name).Merge == nil || p.EmitsSlices(name) {
			continue
		}
		if fork := p.file.Pipeline.ForkOf(name); p.EmitsSlices(fork) {
			problems = append(problems, topology.Problem{Role: name, Text: "role " + name + " is a merge, but role " + fork +
				" forks the slices of records: table: chain the functions with output: merge, or use records: block"})
		}
	}
	return problems
}
