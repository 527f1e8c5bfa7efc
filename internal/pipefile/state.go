package pipefile

// How a File encodes roles with state. The cluster's log knows only mode: whole, so an aggregate's total and a step with state have that
// mode too. Package plan gives these cases their names.

import (
	"maps"
	"strings"

	"weir/topology"
)

const (
	// TotalSuffix ends the name of the role that adds up the partial sums of an aggregate.
	TotalSuffix = "-total"
	// MaxCopies is the most copies of a role's state: an owner and a backup.
	MaxCopies = 2
)

// Stateful reports whether the role is a step that keeps state and emits while its input still comes, such as dedupe.
func (r Role) Stateful() bool { return r.Step != nil && r.Mode == topology.KindWhole && r.Order }

// Dedupes reports whether the role is the step dedupe. Unlike other whole roles, it passes on the very lines that it gets.
func (r Role) Dedupes() bool { return r.step().DropsRepeats }

// IsTotal reports whether the role is one that Resolve has made to add up the partial sums of an aggregate. It needs no nodes of its own.
func (r Role) IsTotal() bool { return r.Mode == topology.KindWhole && !r.Stateful() && r.step().Sums }

// Sharded reports whether an aggregate's total or a program of mode: whole keeps its input in shards, which other nodes can take over.
// Otherwise it keeps spool files on one node.
func (r Role) Sharded() bool {
	sharded, _ := WantsShards(r)
	return r.Mode == topology.KindWhole && sharded
}

// WantsShards reports whether the keys of a role with mode: whole ask for shards, and why or why not.
func WantsShards(r Role) (sharded bool, why string) {
	switch {
	case r.Local:
		return false, "all nodes are in one process, where a copy would protect nothing"
	case r.Nodes > 1:
		return true, "its nodes divide the keys"
	case r.Copies > 1:
		return true, "a second node is to have a copy"
	case r.Copies == 1:
		return false, "it has copies: 1"
	case r.Step != nil:
		return true, "a further node can then take it over"
	}
	return false, "it has one node and asks for no copy"
}

// IsFramingStep reports whether a role is a step that can emit its output as blocks, or as a record for each line.
func IsFramingStep(r Role) bool { return r.Step != nil && !r.Stateful() && !r.step().Sums }

// makeStateful has a step run on the owner of its state, in the order of its input.
func (r *Role) makeStateful() {
	r.Mode = topology.KindWhole
	r.Order = true
}

// MakeStateful has the step of a role run as one with state.
func (f *File) MakeStateful(name string) {
	for _, roles := range []map[string]Role{f.Roles, f.written} {
		if r, ok := roles[name]; ok {
			r.makeStateful()
			roles[name] = r
		}
	}
}

// TotalOf returns the role that adds up the partial sums of an aggregate; "" where the role is no aggregate.
func (f *File) TotalOf(role string) string {
	if total := role + TotalSuffix; f.Roles[total].IsTotal() {
		return total
	}
	return ""
}

// AddTotal makes two roles of an aggregate. It leaves the graph to the caller.
func (f *File) AddTotal(name string) {
	total := name + TotalSuffix
	f.Roles[name], f.Roles[total] = f.Roles[name].halves()
	if r := f.written[name]; r.step().Sums {
		f.written[name], f.written[total] = r.halves()
		f.places[total] = f.places[name]
		f.unset[total] = f.unset[name]
	}
}

// halves splits an aggregate as it is written. The first half has what concerns the input, the second what concerns the rows.
func (r Role) halves() (partial, total Role) {
	total = Role{
		Step: r.Step, Mode: topology.KindWhole, Nodes: r.Nodes, Needs: r.Needs, Every: r.Every, Zone: r.Zone, Records: r.Records, Send: r.Send,
		Copies: r.Copies,
	}
	if r.step().OneGroup {
		total.Nodes = 1 // there is one group, and each further node would report that it is empty
	}
	r.Every, r.Zone, r.Records, r.Send = 0, "", "", ""
	return r, total
}

// splitSettings gives each half of an aggregate its settings. kind is the key of the step.
func splitSettings(kind string, settings map[string]string) (partial, total map[string]string) {
	partial, total = maps.Clone(settings), map[string]string{kind: settings[kind]}
	for _, key := range []string{"every", "zone", "copies"} {
		if value, ok := partial[key]; ok {
			total[key] = value
			delete(partial, key)
		}
	}
	return partial, total
}

// DeclaredName is the name that the file has for a role.
func (f *File) DeclaredName(role string) string {
	if f.Roles[role].IsTotal() {
		return strings.TrimSuffix(role, TotalSuffix)
	}
	return role
}
