package spec

// Where the records of each role come from. Pure.

import (
	"maps"
	"slices"

	"weir/topology"
)

// flow is a File with the answers that need a walk through its graph. Each walk is made once, not once for each role that asks.
type flow struct {
	*File
	index *topology.Index

	taps   map[string][]string // by role: the taps upstream of it, sorted
	begins map[string][]string // by role: the taps, and the roles of mode: whole, where its records begin, sorted
	sinks  []string            // those that write files, sorted

	follows    map[topology.Kind]map[string]bool // by mode: the roles downstream of a program of that mode
	feedsMerge map[string]bool                   // the roles whose records come to a merge, or to a role that gets documents
	// cutBeforeGather has, by tap or whole role, an edge that sends its lines by their keys on their way to a merge or an order.
	cutBeforeGather map[string]*topology.Edge
}

// flow walks the graph, which need not be valid.
func (f *File) flow() *flow {
	x := f.Pipeline.Index()
	fl := &flow{
		File: f, index: x, taps: make(map[string][]string), begins: make(map[string][]string),
		follows: make(map[topology.Kind]map[string]bool), cutBeforeGather: make(map[string]*topology.Edge),
	}
	var merging, gathering []string
	modes := make(map[topology.Kind][]string)
	for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
		r := f.Roles[name]
		modes[r.Mode] = append(modes[r.Mode], name)
		if r.Tap != nil {
			appendTo(fl.taps, x.Downstream(nil, name), name)
		}
		if r.Kind().Reads() {
			appendTo(fl.begins, x.Downstream(f.reads, name), name)
		}
		if r.Sink != nil && r.Sink.writes() != "" {
			fl.sinks = append(fl.sinks, name)
		}
		if r.Merge != nil || r.Document != nil {
			merging = append(merging, name)
		}
		if r.gathers() != "" {
			gathering = append(gathering, name)
		}
	}
	for mode, roles := range modes {
		fl.follows[mode] = x.Downstream(nil, roles...)
	}
	fl.feedsMerge = x.Upstream(f.reads, merging...)
	gathered := x.Upstream(f.reads, gathering...)
	for _, k := range f.Pipeline.Keys {
		if !k.Key.OfLines() || !gathered[k.To] || f.reads(k.To) {
			continue
		}
		delete(gathered, k.To) // its other edges have the same taps
		for _, tap := range fl.begins[k.To] {
			if fl.cutBeforeGather[tap] == nil {
				fl.cutBeforeGather[tap] = &k.Edge
			}
		}
	}
	return fl
}

func appendTo(lists map[string][]string, roles map[string]bool, name string) {
	for role := range roles {
		lists[role] = append(lists[role], name)
	}
}

// reads reports whether records begin at a role.
func (f *File) reads(role string) bool { return f.Roles[role].Kind().Reads() }

// needsLines reports whether a tap, or a role of mode: whole, must make a record of each line, since roles ahead gather.
func (f *flow) needsLines(role string) bool {
	return f.feedsMerge[role] || f.cutBeforeGather[role] != nil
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
