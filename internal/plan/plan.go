// Package plan says what a pipeline file means. It is the only package that derives meaning from a file's graph, and it is pure.
//
//	text ── pipefile.Parse, with Resolve ──> File ── New, with a Way ──> Plan ──> lint, assemble, run, test, sim
//
// Resolve decides what holds for each way to run, and writes that into the File, since the cluster's log must have it: which
// aggregates are split, which windows are live, and who emits blocks. New fits a copy of that File to one Way.
//
// Plan.Summary is the summary that weir lint --explain prints. Methods such as Load, Tap, Step and Program have the settings from which
// package assemble makes a role. To add a decision, add a field to one of these, and to the records in testdata.
package plan

import (
	"maps"
	"slices"
	"sync"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/topology"
)

// A Plan is what a pipeline file means for one way to run. Its answers never change, and any goroutine may ask for them.
// It walks the graph only when it is asked, since a node needs few of a file's roles.
type Plan struct {
	file  *pipefile.File
	way   RunMode
	index *topology.Index
	roles map[string]*role
	names []string // of all roles, sorted
	flow

	mu     sync.Mutex
	firsts map[question]map[string]string // the answers that firstLocked has found, by role
}

// role is what the file says of a role, with the traits that follow from that alone.
type role struct {
	pipefile.Role
	kind Kind
	tap  connector.TapTraits
	sink connector.SinkTraits
	step step.Traits
}

// New returns the plan of a file for a way to run. It leaves f as it is.
func New(f *pipefile.File, way RunMode) *Plan {
	f = f.Clone()
	way.fit(f)
	return analyse(f, way)
}

// analyse returns the plan of a file that fits its way. The graph need not be valid.
func analyse(f *pipefile.File, way RunMode) *Plan {
	p := &Plan{
		file: f, way: way, index: f.Pipeline.Index(), names: slices.Sorted(maps.Keys(f.Roles)),
		roles: make(map[string]*role, len(f.Roles)), firsts: make(map[question]map[string]string),
	}
	for name, r := range f.Roles {
		p.roles[name] = &role{Role: r, kind: kindOf(r), tap: kinds.TapTraits(r.Tap), sink: kinds.SinkTraits(r.Sink), step: step.TraitsOf(r.Step)}
	}
	p.findFlow()
	return p
}

// WithRole returns the plan in which r stands in for a role, as a mock does. r is taken as it is. A new role comes with its edges.
func (p *Plan) WithRole(name string, r pipefile.Role, edges ...topology.Edge) *Plan {
	f := p.file.WithRole(name, r)
	f.Pipeline.Graph.Edges = slices.Concat(f.Pipeline.Graph.Edges, edges)
	return analyse(f, p.way)
}

// WithDiscardSink returns the plan in which a sink drops what it gets.
func (p *Plan) WithDiscardSink(sink string) *Plan {
	r := p.of(sink).Role
	r.Sink = &kinds.Sink{Discard: true}
	return p.WithRole(sink, r)
}

// RunMode returns how the pipeline runs.
func (p *Plan) RunMode() RunMode { return p.way }

// File returns the file as it fits the way to run. To change it, Clone it first.
func (p *Plan) File() *pipefile.File { return p.file }

// Pipeline returns what the cluster's log gets. The caller may change its roles and keys.
func (p *Plan) Pipeline() topology.Pipeline { return p.file.Clone().Pipeline }

// Roles returns the names of all roles, in the order of the graph.
func (p *Plan) Roles() []string { return p.file.Pipeline.Graph.Roles() }

// DeclaredRoles returns the roles that the user has written, sorted.
func (p *Plan) DeclaredRoles() []string {
	return slices.DeleteFunc(slices.Clone(p.names), func(name string) bool { return p.Kind(name) == KindTotal })
}

// Kind returns the kind of a role; "" if there is no such role.
func (p *Plan) Kind(name string) Kind { return p.of(name).kind }

// Endless reports whether a tap of the pipeline never ends.
func (p *Plan) Endless() bool {
	return slices.ContainsFunc(p.names, func(name string) bool { return p.of(name).tap.Endless })
}

// Upstream returns the roles from which records come to a role.
func (p *Plan) Upstream(name string) map[string]bool { return p.index.Upstream(nil, name) }

// Downstream returns the roles to which the records of these roles go.
func (p *Plan) Downstream(names ...string) map[string]bool { return p.index.Downstream(nil, names...) }

// noRole stands for a role that the graph has and the file lacks.
var noRole = new(role)

func (p *Plan) of(name string) *role {
	if r := p.roles[name]; r != nil {
		return r
	}
	return noRole
}

// program reports whether the role runs one.
func (r *role) program() bool { return len(r.Exec) > 0 || r.Sh != "" }

// patterns returns those of the files or objects that the role reads.
func (r *role) patterns() []string { return slices.Concat(r.tap.Globs, r.tap.Objects) }

// readsFiles reports whether the role is a tap of files or objects.
func (r *role) readsFiles() bool { return r.tap.File != "" || len(r.patterns()) > 0 }

// gathers is which records the role waits for, as the log knows it.
func (r *role) gathers() topology.Gather {
	switch {
	case r.Merge != nil:
		return topology.GatherParts
	case r.Order:
		return topology.GatherOrder
	}
	return ""
}
