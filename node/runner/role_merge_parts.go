package runner

import (
	"slices"

	"weir/consensus"
	"weir/internal/jobs"
	"weir/stream"
	"weir/topology"
)

// enablePartStorage makes dead letters from the branches of a merge replayable. When one branch turns a record into a
// dead letter, the merge stores the parts that the other branches delivered, so that a replay can complete it later.
// Pipelines that take jobs do not need this, because a failed job is retried from the start.
func (rr *roleRunner) enablePartStorage(p consensus.Pipeline) {
	store := rr.deadLetterFunc(p)
	if rr.inlet == nil || store == nil || jobs.HasJobTap(p.Pipeline) {
		return
	}
	// KeepParts makes the merge write the parts to store. Its callback reports whether a role stores its dead letters,
	// which it does unless an edge takes them from its port "dead".
	rr.inlet.KeepParts(func(role string) bool {
		latest, _ := rr.Consensus.State().Pipeline(p.Name)
		return !slices.ContainsFunc(latest.Graph.Edges, func(e topology.Edge) bool { return e.From == role && e.Port == stream.PortDead })
	}, store)
}
