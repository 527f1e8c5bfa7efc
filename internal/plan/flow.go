package plan

// Where the records of each role come from.

import (
	"slices"
	"strings"

	"weir/internal/connector/fileseries"
	"weir/topology"
)

// flow has the answers that need a walk through the whole graph. Each walk is made once, not once for each role that asks.
type flow struct {
	sinks     []written // sorted by path
	dated     []written // the sinks whose files have a time in their names, which no sample stands for
	consumers []string  // the taps of topics
	byLine    []string  // the sinks that name or encode each line
	windows   []string  // the live ones, sorted

	follows    map[topology.Kind]map[string]bool // by mode: the roles downstream of a program of that mode
	feedsMerge map[string]bool                   // the roles whose records come to a merge, or to a role that gets documents
	// cutBeforeGather has, by tap or whole role, an edge that sends its lines by their keys on their way to a merge or an order.
	cutBeforeGather map[string]*topology.Edge

	rejoins []rejoin
	cutsFor map[string]rejoin // by the role that must emit lines for it
}

// written is a file that a sink writes, or one like it.
type written struct{ path, role string }

// findFlow walks the graph.
func (p *Plan) findFlow() {
	x, fl := p.index, &p.flow
	fl.follows = make(map[topology.Kind]map[string]bool)
	fl.cutBeforeGather = make(map[string]*topology.Edge)
	var merging, gathering []string
	modes := make(map[topology.Kind][]string)
	for _, name := range p.names {
		r := p.of(name)
		if !r.step.Stateful { // Its output follows the records that it gets.
			modes[r.Mode] = append(modes[r.Mode], name)
		}
		if path := r.sink.Sample; path != "" {
			fl.sinks = append(fl.sinks, written{path, name})
		}
		if s := r.sink; (s.Rotates || s.ByLine) && fileseries.HasTime(s.File) {
			fl.dated = append(fl.dated, written{s.File, name})
		}
		if len(r.tap.Brokers) > 0 {
			fl.consumers = append(fl.consumers, name)
		}
		if r.sink.ByLine {
			fl.byLine = append(fl.byLine, name)
		}
		if r.Merge != nil || r.Document != nil {
			merging = append(merging, name)
		}
		if r.live() {
			fl.windows = append(fl.windows, name)
		}
		if r.gathers() != "" {
			gathering = append(gathering, name)
		}
	}
	slices.SortStableFunc(fl.sinks, func(a, b written) int { return strings.Compare(a.path, b.path) })
	for mode, roles := range modes {
		fl.follows[mode] = x.Downstream(nil, roles...)
	}
	p.findRejoins()
	fl.feedsMerge = x.Upstream(p.reads, merging...)
	gathered := x.Upstream(p.reads, gathering...)
	walked := make(map[string]bool) // what is upstream of these has its edge
	for _, k := range p.file.Pipeline.Keys {
		if !k.Key.OfLines() || !gathered[k.To] || p.reads(k.To) || walked[k.To] {
			continue
		}
		walked[k.To] = true
		for role := range x.Upstream(func(role string) bool { return p.reads(role) || walked[role] }, k.To) {
			walked[role] = true
			if p.reads(role) && fl.cutBeforeGather[role] == nil {
				fl.cutBeforeGather[role] = &k.Edge
			}
		}
	}
}

// question names what firstLocked looks for.
type question struct {
	name   string
	begins bool
}

// tapAbove returns the first tap upstream of a role, by name, of which something is true; "" = none. The answers are kept under the name of
// the question, so all roles together cost one walk.
func (p *Plan) tapAbove(role, name string, is func(tap string) bool) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.firstLocked(role, question{name, false}, func(from string) bool { return p.of(from).Tap != nil && is(from) })
}

// sourceAbove is tapAbove for the roles where the records of a role begin: taps, and roles of mode: whole.
func (p *Plan) sourceAbove(role, name string, is func(from string) bool) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.firstLocked(role, question{name, true}, func(from string) bool { return p.reads(from) && is(from) })
}

func (p *Plan) firstLocked(role string, q question, is func(string) bool) string {
	if p.firsts[q] == nil {
		p.firsts[q] = make(map[string]string)
	}
	first, known := p.firsts[q][role]
	if known {
		return first
	}
	p.firsts[q][role] = "" // which ends a cycle
	consider := func(from string) {
		if from != "" && (first == "" || from < first) {
			first = from
		}
	}
	for _, e := range p.index.In(role) {
		if is(e.From) {
			consider(e.From)
		}
		if !q.begins || !p.reads(e.From) {
			consider(p.firstLocked(e.From, q, is))
		}
	}
	p.firsts[q][role] = first
	return first
}

// blocksFrom returns the first role that cuts the records of a role as blocks; "" = none.
func (p *Plan) blocksFrom(role string) string {
	return p.sourceAbove(role, "blocks", func(from string) bool { return p.of(from).Records == Blocks })
}

// reads reports whether records begin at a role.
func (p *Plan) reads(role string) bool { return p.of(role).Kind().Reads() }

// MergeReceivesBlocks reports whether blocks of lines come to a merge.
func (p *Plan) MergeReceivesBlocks(merge string) bool {
	for role := range p.index.Upstream(p.reads, merge) {
		if p.reads(role) && p.of(role).Records == Blocks {
			return true
		}
	}
	return false
}

// along returns the roles that the edges which pass a test lead to from a role.
func (p *Plan) along(from string, passes func(topology.Edge) bool) map[string]bool {
	found := make(map[string]bool)
	for open := []string{from}; len(open) > 0; open = open[1:] {
		for _, e := range p.index.Out(open[0]) {
			if passes(e) && !found[e.To] {
				found[e.To] = true
				open = append(open, e.To)
			}
		}
	}
	return found
}

// makesLines reports whether the lines of a role are new ones, which have nothing of the records upstream.
func (p *Plan) makesLines(role string) bool { return p.reads(role) && !p.of(role).step.Stateful }

// endlessAbove returns the first tap upstream of a role that never ends; "" = none.
func (p *Plan) endlessAbove(role string) string {
	return p.tapAbove(role, "endless", func(tap string) bool { return p.of(tap).tap.Endless })
}
