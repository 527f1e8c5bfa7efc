package why

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/failure/health"
	"weir/node/api"
	"weir/topology"
)

// attributeToSlowVoters corrects the diagnosis of a pipeline's bottleneck if the real cause is slow Raft commits, and
// otherwise returns it unchanged. The API calls a bottleneck a Limit.
//
// Slow commits matter in a pipeline that accepts jobs. Jobs and their results are stored in the Raft log, so the
// pipeline's tap and sink both wait for commits, and only appear to be slow or unhealthy.
//
// samples has an entry for each node that responded to a short measurement. Its field After is the node's status report
// from the end of that measurement.
func attributeToSlowVoters(bottleneck api.Limit, s *state.State, p state.Pipeline, samples map[topology.NodeID]Sample) api.Limit {
	hasJobs := slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
	replaceableCauses := []api.Cause{api.CauseSlowSink, api.CauseSlowTap, api.CauseSickNode, api.CauseUnknown, api.CauseNone}
	if !hasJobs || !slices.Contains(replaceableCauses, bottleneck.Cause) {
		return bottleneck
	}
	var slow []string
	fast := 0
	for _, id := range s.Voters {
		// LogWrite is how long the voter takes to write a Raft entry to disk.
		if sample, responded := samples[id]; sample.After.LogWrite >= health.SlowWriteThreshold {
			slow = append(slow, fmt.Sprintf("%s on %s", formatDuration(sample.After.LogWrite), id))
		} else if responded {
			fast++
		}
	}
	// A commit needs a disk write on the leader and on a majority of the voters. If those are fast, slow followers are harmless.
	if len(slow) == 0 || samples[s.Leader].After.LogWrite < health.SlowWriteThreshold && 2*fast > len(s.Voters) {
		return bottleneck
	}
	return api.Limit{
		Cause:  api.CauseSlowVoter,
		Text:   fmt.Sprintf("its jobs wait for the cluster's log. The leader is %s, and a write to disk takes %s.", s.Leader, strings.Join(slow, ", ")),
		Advice: "Put --data-dir on a faster disk there. A slow leader hands over by itself if a majority of the voters is fast.",
	}
}
