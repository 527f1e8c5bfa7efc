// Package plan works out what a pipeline file implies for each of its roles: whether records are single lines or blocks
// of lines, where state is stored, where acks originate, and what a second run does. It also lints files. It starts
// no goroutine and does no I/O of its own. Package rerun reads a Plan to decide whether a second run is safe.
//
//	text ── pipefile.Parse, with Resolve ──> File ── New, with a RunMode ──> Plan ──> lint, assemble, run, test, sim
//
// Planning has two stages:
//
//  1. Resolve makes the decisions that are the same in every run mode: which aggregates are split into one role that
//     computes partial results and a second that combines them, which windows are live (emit while input still
//     arrives), and which roles emit blocks. It writes them into the File, because they are part of the pipeline that
//     is proposed to the cluster's Raft log.
//  2. New adapts a copy of that File to one RunMode, such as a single process or a cluster.
//
// Plan.Summary returns what weir lint --explain prints. Methods such as LoadLimits, TapConfig, StepConfig and
// ProgramConfig return the settings from which package assemble builds a role. To add a decision, add a field to one of
// these results, and to the golden file testdata/records.txt.
//
// # Other packages that analyze the graph
//
// This package derives the configuration of each role from the graph of a pipeline file. It is not the only one that
// draws conclusions from a graph. The following packages analyze the topology.Pipeline in the Raft log, which lacks the
// settings of taps and sinks, and which weir apply can change while nodes run:
//
//   - topology validates the graph, and derives links, the forks of merges, and the sequence paths that restore order.
//   - internal/record/sendsplit decides how record IDs stay the same on redelivery after a role with "send: split", which sends
//     each record on only one of its edges.
//   - consensus/state decides which edges must drain after an edit, and which roles a job or a restore from a backup
//     affects.
//   - node/internal/runner decides when a role has drained, when its input has ended, and where replayed records enter.
//   - node/internal/quiesce decides which roles may halt without draining.
//   - internal/assemble and internal/state/shardhost find the partitions and nodes that feed a stateful step.
//   - node/internal/admin, node/internal/report and node/internal/why describe edits, status and bottlenecks.
//
// In addition, the packages below internal/run and sim/internal/simmodel draw their own conclusions from Plan.Upstream and
// Plan.Downstream.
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

// A Plan describes how the roles of one pipeline file behave in one run mode. Its results never change, and it is safe
// for concurrent use. Most results are computed on demand, because a node needs only a few of a file's roles.
type Plan struct {
	file    *pipefile.File
	runMode RunMode
	// index looks up the edges and neighbors of a role.
	index      *topology.Index
	roles      map[string]*roleInfo
	names      []string // names of all roles, sorted
	graphFacts          // results that need a traversal of the entire graph, computed once

	mu sync.Mutex
	// searchCache memoizes searches for an upstream role that satisfies some condition. For each condition, it maps the
	// role at which a search started to the role that was found. Protected by mu.
	searchCache map[searchKey]map[string]string
}

// roleInfo is a role of the file, together with the traits that follow from its own settings alone. Traits that do not
// apply, such as the tapTraits of a sink, are zero.
type roleInfo struct {
	pipefile.Role
	kind       Kind
	tapTraits  connector.TapTraits
	sinkTraits connector.SinkTraits
	stepTraits step.Traits
}

// New returns the plan of a file for a run mode. The file must have been through Resolve. New does not modify it.
func New(f *pipefile.File, runMode RunMode) *Plan {
	f = f.Clone()
	runMode.adaptFile(f)
	return buildPlan(f, runMode)
}

// buildPlan returns the plan of a file that is already adapted to runMode. The graph need not be valid.
func buildPlan(f *pipefile.File, runMode RunMode) *Plan {
	p := &Plan{
		file: f, runMode: runMode, index: f.Pipeline.Index(), names: slices.Sorted(maps.Keys(f.Roles)),
		roles: make(map[string]*roleInfo, len(f.Roles)), searchCache: make(map[searchKey]map[string]string),
	}
	for name, r := range f.Roles {
		p.roles[name] = &roleInfo{Role: r, kind: kindOf(r), tapTraits: kinds.TapTraits(r.Tap), sinkTraits: kinds.SinkTraits(r.Sink),
			stepTraits: step.TraitsOf(r.Step)}
	}
	p.computeGraphFacts()
	return p
}

// WithRole returns a copy of the plan in which r replaces the named role, for example with a mock. r is used as it is,
// without the defaults that Resolve and New would add. If the role is new, edges connects it to the graph.
func (p *Plan) WithRole(name string, r pipefile.Role, edges ...topology.Edge) *Plan {
	f := p.file.WithRole(name, r)
	f.Pipeline.Graph.Edges = slices.Concat(f.Pipeline.Graph.Edges, edges)
	return buildPlan(f, p.runMode)
}

// WithDiscardSink returns a copy of the plan in which the named sink drops all records.
func (p *Plan) WithDiscardSink(sink string) *Plan {
	r := p.role(sink).Role
	r.Sink = &kinds.Sink{Discard: true}
	return p.WithRole(sink, r)
}

// RunMode returns the run mode for which the plan was made.
func (p *Plan) RunMode() RunMode { return p.runMode }

// File returns the pipeline file as adapted to the run mode. The caller must Clone it before modifying it.
func (p *Plan) File() *pipefile.File { return p.file }

// Pipeline returns the pipeline as it is proposed to the cluster's Raft log. Its roles and the routing keys of its edges
// are copies, which the caller may modify.
func (p *Plan) Pipeline() topology.Pipeline { return p.file.Clone().Pipeline }

// Roles returns the names of all roles, in the order in which they first appear in the graph's edges.
func (p *Plan) Roles() []string { return p.file.Pipeline.Graph.Roles() }

// DeclaredRoles returns the roles that the user declared in the file, sorted. It omits the generated second role of
// each aggregate.
func (p *Plan) DeclaredRoles() []string {
	return slices.DeleteFunc(slices.Clone(p.names), func(name string) bool { return p.Kind(name) == KindTotal })
}

// Kind returns the kind of a role, or "" if there is no such role.
func (p *Plan) Kind(name string) Kind { return p.role(name).kind }

// Traits is what follows from the settings of one role alone. The traits of other kinds of role are zero.
type Traits struct {
	Tap  connector.TapTraits
	Sink connector.SinkTraits
	Step step.Traits

	Remembers      bool // a program or an endpoint with `remember`
	Transient      bool // a tap that never delivers a line again
	WritesVerbatim bool // a sink that writes its input, unchanged, to a single stream of bytes
}

// Traits returns the traits of a role.
func (p *Plan) Traits(name string) Traits {
	r := p.role(name)
	return Traits{r.tapTraits, r.sinkTraits, r.stepTraits, r.wantsResponseCache(), r.hasTransientInput(), r.writesVerbatim()}
}

// Endless reports whether the pipeline is unbounded, which means that at least one of its taps never ends.
func (p *Plan) Endless() bool {
	return slices.ContainsFunc(p.names, func(name string) bool { return p.role(name).tapTraits.Endless })
}

// Upstream returns the set of roles from which records can reach a role, directly or indirectly.
func (p *Plan) Upstream(name string) map[string]bool { return p.index.Upstream(nil, name) }

// Downstream returns the set of roles that the records of the named roles can reach, directly or indirectly.
func (p *Plan) Downstream(names ...string) map[string]bool { return p.index.Downstream(nil, names...) }

// missingRole is the placeholder for a role that the graph names but the file does not define.
var missingRole = new(roleInfo)

// role returns the named role, or missingRole. It never returns nil.
func (p *Plan) role(name string) *roleInfo {
	if r := p.roles[name]; r != nil {
		return r
	}
	return missingRole
}

// runsProgram reports whether the role has the key "exec", "sh" or "function".
func (r *roleInfo) runsProgram() bool { return len(r.Exec) > 0 || r.Sh != "" }

// inputPatterns returns the glob patterns of the files or objects that the role reads.
func (r *roleInfo) inputPatterns() []string {
	return slices.Concat(r.tapTraits.Globs, r.tapTraits.Objects)
}

// readsFiles reports whether the role is a tap of files or objects.
func (r *roleInfo) readsFiles() bool { return r.tapTraits.File != "" || len(r.inputPatterns()) > 0 }

// assemblyMode returns which records the role waits for before it processes one. A merge waits for the other parts of
// the fork (AssemblyParts), and an ordered role for the records that the tap read earlier (AssemblyOrder). The result is ""
// for a role that waits for neither.
func (r *roleInfo) assemblyMode() topology.Assembly {
	switch {
	case r.Merge != nil:
		return topology.AssemblyParts
	case r.Order:
		return topology.AssemblyOrder
	}
	return ""
}
