package simmodel

import (
	"cmp"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
)

// Risk reports whether data can be lost or duplicated when one node of a role dies, based only on the kind of its tap
// or sink. It complements the simulation of a user's pipeline, in which a single run may be lucky and show no harm.
// nodes is the number of nodes of the role, and durable says whether they have data directories.
//
// The Finding describes the risk and its remedy for the user. Its field Loses is set for data loss, and unset for
// duplicates. Risk returns false if neither can happen.
func (p *Pipeline) Risk(name string, nodes int, durable bool) (Finding, bool) {
	// A Run holds the record of one simulated run, and has the methods that word a Finding. Those that are used here work
	// without any recorded data.
	role, emptyRun := p.File.Roles[name], &Run{pipeline: p}
	sink := kinds.SinkTraits(role.Sink)
	switch {
	case role.Tap != nil && recoveryModeOf(role.Tap) == recoverByRetry: // the tap's clients resend unacked records, under new IDs
		if p.plan.ReachesAppendingSink(name) { // A downstream sink appends, and so would store both copies.
			return emptyRun.tapDuplicatesCause(name).Finding, true
		}
	// Shared means that all nodes of the tap see the same input. They take over each other's partitions, so a partition can
	// be resumed without the data directory of its previous reader even if every node has one.
	case maySplitBlocksDifferently(role) && (!durable || role.Shared && nodes > 1):
		return differentBlocksFinding(name), true
	case role.Tap != nil:
		if c := emptyRun.tapLossCause(name); c != nil {
			return c.Finding, true
		}
	// A sink is safe if it upserts, so that a repeated line replaces the first copy, or if it never stores duplicates.
	// Repeats says after which failures it may store a record twice.
	case role.Sink == nil, sink.Upserts, sink.Repeats == connector.DuplicatesNever:
	// Some sinks store a duplicate only if the record is redelivered to another node, which needs at least two nodes.
	case sink.Repeats != connector.DuplicatesOnOtherNode || nodes > 1:
		return emptyRun.sinkDuplicatesCause(name).Finding, true
	}
	return Finding{}, false
}

// maySplitBlocksDifferently reports whether a tap may split its input into different blocks if it restarts without its
// data directory, which is the case if it follows growing files. Sinks deduplicate entire blocks, so they could then not
// recognize the repeated lines. The simulation cannot show this, because its stand-in for the tap always produces the
// same blocks.
func maySplitBlocksDifferently(r pipefile.Role) bool {
	return kinds.TapTraits(r.Tap).Follows && r.Records == "block"
}

// differentBlocksFinding describes the risk that maySplitBlocksDifferently detects.
func differentBlocksFinding(name string) Finding {
	return Finding{
		Role: name, Text: "role " + name + " follows a file in blocks, and repeats lines if it resumes without its data directory",
		Remedy: "use records: line, or serve it on one node with --data-dir",
	}
}

// WritesLocally reports whether a role is a sink that needs space on its node's disk.
func (p *Pipeline) WritesLocally(name string) bool {
	t := kinds.SinkTraits(p.File.Roles[name].Sink)
	return cmp.Or(t.File, t.Directory, t.Database) != "" // the paths that the sink writes to, of which any one is enough
}
