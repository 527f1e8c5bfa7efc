package runner

import (
	"slices"

	"weir/consensus"
	"weir/internal/jobs"
	"weir/stream"
	"weir/topology"
)

// keepParts has a merge store the parts that a replay of its branches' dead letters needs. A job is retried as a whole instead.
func (rr *roleRun) keepParts(p consensus.Pipeline) {
	store := rr.deadOf(p)
	if rr.inlet == nil || store == nil || jobs.HasJobTap(p.Pipeline) {
		return
	}
	rr.inlet.KeepParts(func(role string) bool {
		now, _ := rr.Consensus.State().Pipeline(p.Name)
		return !slices.ContainsFunc(now.Graph.Edges, func(e topology.Edge) bool { return e.From == role && e.Port == stream.PortDead })
	}, store)
}
