package spec

// What the graph means for filters that read $meta. Pure.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/step"
)

// mixesMessages returns a role at which the lines of a tap's block would lose their messages, before a filter reads $meta; "" = none.
// Only built-in steps keep track of them, and a key takes blocks apart.
func (f *flow) mixesMessages(tap string) string {
	if !f.Roles[tap].tap().Headers {
		return ""
	}
	hides := func(name string) bool { return f.reads(name) && !f.Roles[name].Stateful() } // It runs no filter on these lines.
	below := f.index.Downstream(f.makesLines, tap)
	names := slices.Sorted(maps.Keys(below))
	readers := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return hides(name) || !step.Uses(f.Roles[name].Step).Meta })
	above := f.index.Upstream(f.makesLines, readers...)
	for _, name := range names {
		if hides(name) || !above[name] && !slices.Contains(readers, name) {
			continue
		}
		for _, e := range f.index.In(name) {
			if key, _ := f.index.Key(e); key.OfLines() || f.Roles[name].Step == nil {
				return name
			}
		}
	}
	return ""
}

// lintMeta refuses blocks in which a filter could not tell the messages apart.
func (f *flow) lintMeta(tap string) []string {
	if role := f.mixesMessages(tap); role != "" && f.Roles[tap].Records == "block" {
		return []string{fmt.Sprintf("has records: block, and its lines lose their $meta at role %s: leave records out", role)}
	}
	return nil
}

// checkMeta refuses a step that begins to read $meta while the taps run, since these would not send it.
func (f *File) checkMeta(name string, adopted Role) error {
	if !step.Uses(adopted.Step).Meta || step.Uses(f.Roles[name].Step).Meta {
		return nil
	}
	for tap := range f.Pipeline.Index().Upstream(f.makesLines, name) {
		if f.Roles[tap].tap().Headers {
			return fmt.Errorf("the cluster's filter reads $meta, and that of its file does not: start it and the nodes of role %s with the pipeline's file", tap)
		}
	}
	return nil
}
