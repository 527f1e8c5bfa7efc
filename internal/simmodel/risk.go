package simmodel

import (
	"cmp"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/node/spec"
)

// Risk says what the traits of a role with so many nodes allow when one of them dies: a loss if the finding Loses, or else duplicates.
// It returns false if they allow neither.
func (p *Pipeline) Risk(name string, nodes int, durable bool) (Finding, bool) {
	role, unstarted := p.File.Roles[name], &Run{p: p}
	sink := kinds.SinkTraits(role.Sink)
	switch {
	case role.Tap != nil && recoveryOf(role.Tap) == retries:
		if p.plan.ReachesAppendingSink(name) {
			return unstarted.tapRepeats(name).Finding, true
		}
	case recuts(role) && (!durable || role.Shared && nodes > 1):
		return recutting(name), true
	case role.Tap != nil:
		if c := unstarted.tapForgets(name); c != nil {
			return c.Finding, true
		}
	case role.Sink == nil, sink.Upserts, sink.Repeats == connector.DuplicatesNever:
	case sink.Repeats != connector.DuplicatesOnOtherNode || nodes > 1:
		return unstarted.sinkRepeats(name).Finding, true
	}
	return Finding{}, false
}

// recuts reports whether a tap needs its data directory to cut the same blocks again. The modelled tap always cuts the same.
func recuts(r spec.Role) bool { return kinds.TapTraits(r.Tap).Follows && r.Records == "block" }

func recutting(name string) Finding {
	return Finding{
		Role: name, Text: "role " + name + " follows a file in blocks, and repeats lines if it resumes without its data directory",
		Remedy: "use records: line, or serve it on one node with --data-dir",
	}
}

// WritesLocally reports whether a role is a sink that needs room on its node's disk.
func (p *Pipeline) WritesLocally(name string) bool {
	t := kinds.SinkTraits(p.File.Roles[name].Sink)
	return cmp.Or(t.File, t.Directory, t.Database) != ""
}
