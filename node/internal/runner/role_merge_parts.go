package runner

import (
	"slices"

	"weir/consensus/state"
	"weir/internal/jobs"
	"weir/stream"
	"weir/topology"
)

// enablePartStorage lets a merge role keep what the replay of a dead letter will need. A fork sends a record along
// several branches, and the merge joins their outputs, the parts. If one branch turns the record into a dead letter, the
// merge stores the parts of the other branches alongside the dead letters. A replay can then join them with the missing
// part. Pipelines that take jobs do not need this, because a failed job is retried from the start.
func (rr *roleRunner) enablePartStorage(p state.Pipeline) {
	writeDeadLetter := rr.deadLetterFunc(p)
	if rr.inlet == nil || writeDeadLetter == nil || jobs.HasJobTap(p.Pipeline) {
		return
	}
	// KeepParts makes the merge save the parts with writeDeadLetter. That is only useful if the dead letter is stored too, so
	// the merge asks the callback about the role that failed. A role stores its dead letters, unless an edge from its port
	// "dead" sends them to another role.
	rr.inlet.KeepParts(func(role string) bool {
		latest, _ := rr.Consensus.State().Pipeline(p.Name)
		return !slices.ContainsFunc(latest.Graph.Edges, func(e topology.Edge) bool { return e.From == role && e.Port == stream.PortDead })
	}, writeDeadLetter)
}
