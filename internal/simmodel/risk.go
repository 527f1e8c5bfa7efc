package simmodel

import (
	"cmp"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/node/spec"
)

// Risk reports what can happen in principle when one node of a role dies, based only on the kind of its tap or sink.
// A single simulated run may be lucky and not show it. nodes is the number of nodes of the role, and durable says
// whether they have data directories.
//
// The Finding describes the risk and its remedy for the user. If it has Loses set, the risk is data loss, and otherwise
// it is duplicates. Risk returns false if neither can happen.
func (p *Pipeline) Risk(name string, nodes int, durable bool) (Finding, bool) {
	// The methods that explain a loss or a duplicate belong to Run. An empty Run is enough to get their findings.
	role, emptyRun := p.File.Roles[name], &Run{pipeline: p}
	sink := kinds.SinkTraits(role.Sink)
	switch {
	case role.Tap != nil && recoveryModeOf(role.Tap) == recoverByRetry: // the tap's clients resend unacked records, under new IDs
		if p.plan.ReachesAppendingSink(name) { // A downstream sink appends, and so would store both copies.
			return emptyRun.tapDuplicatesCause(name).Finding, true
		}
	// The nodes of a Shared tap take over each other's partitions, without the data directory of the previous reader.
	case mayReframeBlocks(role) && (!durable || role.Shared && nodes > 1):
		return reframingFinding(name), true
	case role.Tap != nil:
		if c := emptyRun.tapLossCause(name); c != nil {
			return c.Finding, true
		}
	// Repeats says after which failures a sink may store a record twice.
	case role.Sink == nil, sink.Upserts, sink.Repeats == connector.DuplicatesNever:
	case sink.Repeats != connector.DuplicatesOnOtherNode || nodes > 1:
		return emptyRun.sinkDuplicatesCause(name).Finding, true
	}
	return Finding{}, false
}

// mayReframeBlocks reports whether a tap may split its input into different blocks if it restarts without its data
// directory, which is the case if it follows growing files. Sinks could then not recognize the repeated lines. The
// simulation cannot show this, because the modelled tap always produces the same blocks.
func mayReframeBlocks(r spec.Role) bool {
	return kinds.TapTraits(r.Tap).Follows && r.Records == "block"
}

// reframingFinding describes the risk that mayReframeBlocks detects.
func reframingFinding(name string) Finding {
	return Finding{
		Role: name, Text: "role " + name + " follows a file in blocks, and repeats lines if it resumes without its data directory",
		Remedy: "use records: line, or serve it on one node with --data-dir",
	}
}

// WritesLocally reports whether a role is a sink that needs space on its node's disk.
func (p *Pipeline) WritesLocally(name string) bool {
	t := kinds.SinkTraits(p.File.Roles[name].Sink)
	return cmp.Or(t.File, t.Directory, t.Database) != ""
}
