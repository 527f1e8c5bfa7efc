package spec

// Where the records of each role come from. Pure.

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/base/series"
	"weir/topology"
)

// flow is a File with the answers that need a walk through its graph. Each walk is made once, not once for each role that asks.
type flow struct {
	*File
	index *topology.Index

	firsts    map[question]map[string]string // the answers of first, by role
	sinks     []written                      // sorted by path
	dated     []written                      // the sinks whose files have a time in their names, which no sample stands for
	consumers []string                       // the taps of topics
	byLine    []string                       // the sinks that name or encode each line
	windows   []string                       // the live ones, sorted

	follows    map[topology.Kind]map[string]bool // by mode: the roles downstream of a program of that mode
	feedsMerge map[string]bool                   // the roles whose records come to a merge, or to a role that gets documents
	// cutBeforeGather has, by tap or whole role, an edge that sends its lines by their keys on their way to a merge or an order.
	cutBeforeGather map[string]*topology.Edge
}

// written is a file that a sink writes, or one like it.
type written struct{ path, role string }

// flow walks the graph, which need not be valid.
func (f *File) flow() *flow {
	x := f.Pipeline.Index()
	fl := &flow{
		File: f, index: x, firsts: make(map[question]map[string]string),
		follows: make(map[topology.Kind]map[string]bool), cutBeforeGather: make(map[string]*topology.Edge),
	}
	var merging, gathering []string
	modes := make(map[topology.Kind][]string)
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		r := f.Roles[name]
		if !r.Dedupes() { // It hands on the records that it gets.
			modes[r.Mode] = append(modes[r.Mode], name)
		}
		if path := r.sink().Sample; path != "" {
			fl.sinks = append(fl.sinks, written{path, name})
		}
		if s := r.sink(); (s.Rotates || s.ByLine) && series.HasTime(s.File) {
			fl.dated = append(fl.dated, written{s.File, name})
		}
		if len(r.tap().Brokers) > 0 {
			fl.consumers = append(fl.consumers, name)
		}
		if r.sink().ByLine {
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
	fl.feedsMerge = x.Upstream(f.reads, merging...)
	gathered := x.Upstream(f.reads, gathering...)
	walked := make(map[string]bool) // what is upstream of these has its edge
	for _, k := range f.Pipeline.Keys {
		if !k.Key.OfLines() || !gathered[k.To] || f.reads(k.To) || walked[k.To] {
			continue
		}
		walked[k.To] = true
		for role := range x.Upstream(func(role string) bool { return f.reads(role) || walked[role] }, k.To) {
			if walked[role] = true; f.reads(role) && fl.cutBeforeGather[role] == nil {
				fl.cutBeforeGather[role] = &k.Edge
			}
		}
	}
	return fl
}

// question names what first looks for.
type question struct {
	name   string
	begins bool
}

// tap returns the first tap upstream of a role, by name, of which something is true; "" = none. The answers are kept under the name of
// the question, so all roles together cost one walk.
func (f *flow) tap(role, name string, is func(tap string) bool) string {
	return f.first(role, question{name, false}, func(from string) bool { return f.Roles[from].Tap != nil && is(from) })
}

// begin is tap for the roles where the records of a role begin: taps, and roles of mode: whole.
func (f *flow) begin(role, name string, is func(from string) bool) string {
	return f.first(role, question{name, true}, func(from string) bool { return f.reads(from) && is(from) })
}

func (f *flow) first(role string, q question, is func(string) bool) string {
	if f.firsts[q] == nil {
		f.firsts[q] = make(map[string]string)
	}
	first, known := f.firsts[q][role]
	if known {
		return first
	}
	f.firsts[q][role] = "" // which ends a cycle
	consider := func(from string) {
		if from != "" && (first == "" || from < first) {
			first = from
		}
	}
	for _, e := range f.index.In(role) {
		if is(e.From) {
			consider(e.From)
		}
		if !q.begins || !f.reads(e.From) {
			consider(f.first(e.From, q, is))
		}
	}
	f.firsts[q][role] = first
	return first
}

// blocksFrom returns the first role that cuts the records of a role as blocks; "" = none.
func (f *flow) blocksFrom(role string) string {
	return f.begin(role, "blocks", func(from string) bool { return f.Roles[from].Records == "block" })
}

// reads reports whether records begin at a role.
func (f *File) reads(role string) bool { return f.Roles[role].Kind().Reads() }

// needsLines reports whether a tap, or a role of mode: whole, must make a record of each line, since roles ahead gather.
func (f *flow) needsLines(role string) bool {
	return f.feedsMerge[role] || f.cutBeforeGather[role] != nil || f.forkedWindow(role) != ""
}

// MergesLines reports whether blocks of lines come to a merge.
func (f *File) MergesLines(merge string) bool {
	for role := range f.Pipeline.Index().Upstream(f.reads, merge) {
		if f.reads(role) && f.Roles[role].Records == "block" {
			return true
		}
	}
	return false
}
