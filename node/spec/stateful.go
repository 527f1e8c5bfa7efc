package spec

// Built-in steps that keep state and need the order of their input. Each is one whole role with one shard. Pure.

import (
	"fmt"
	"maps"
	"slices"

	"weir/topology"
)

// Stateful reports whether the role is a step that keeps state and emits while its input still comes, such as dedupe.
func (r Role) Stateful() bool { return r.Step != nil && r.Mode == topology.KindWhole && r.Order }

// makeStateful has a step run on the owner of its state, in the order of its input.
func (r *Role) makeStateful() {
	r.Mode = topology.KindWhole
	r.Order = true
}

// Dedupes reports whether the role is the step dedupe. Unlike other whole roles, it passes on the very lines that it gets.
func (r Role) Dedupes() bool { return r.Step != nil && r.Step.Dedupe != nil }

// setExpiry fills in Role.Expires, since a node to which a role is shipped does not know the taps.
func (f *flow) setExpiry() {
	for name, r := range f.Roles {
		r.Expires = r.Dedupes() && f.tap(name, "endless", func(tap string) bool { return f.Roles[tap].tap().Endless }) != ""
		r.Expires = r.Expires || r.Dedupes() && f.streamsToWindow(name)
		f.Roles[name] = r
	}
}

// makesLines reports whether the lines of a role are new ones, which have nothing of the records upstream.
func (f *File) makesLines(role string) bool { return f.reads(role) && !f.Roles[role].Dedupes() }

// lintDedupe warns where the result of dedupe depends on timing, or its state grows without end.
func (f *flow) lintDedupe(name string) (texts []string) {
	r := f.Roles[name]
	if !r.Dedupes() {
		return nil
	}
	if r.Expires && r.Step.Dedupe.Within == 0 {
		texts = append(texts, "keeps each key on disk for ever, and its input never ends: set within and time")
	}
	const timing = "so timing decides which of their lines with one key is the first"
	sources := slices.Sorted(maps.Keys(f.index.Upstream(f.reads, name)))
	sources = slices.DeleteFunc(sources, func(from string) bool { return !f.reads(from) })
	switch {
	case len(sources) > 1:
		texts = append(texts, fmt.Sprintf("gets lines from roles %s and %s, %s: if these lines differ, choose one with min_by in an aggregate",
			sources[0], sources[1], timing))
	case len(sources) == 1 && f.Divides(sources[0]) && !f.Roles[sources[0]].Stateful():
		texts = append(texts, fmt.Sprintf("gets the parts of role %s side by side, %s: if these lines differ, choose one with min_by in an aggregate",
			sources[0], timing))
	}
	return texts
}
