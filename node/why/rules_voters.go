package why

import (
	"fmt"
	"slices"
	"strings"

	"weir/consensus"
	"weir/internal/health"
	"weir/node/api"
	"weir/topology"
)

// withSlowVoters corrects the diagnosed bottleneck of a job pipeline when Raft commits are slow. Jobs and their results
// are stored in the Raft log, so the pipeline's tap and sink both wait for commits, and only appear to be slow or hung.
// A commit needs a disk write on the leader and on a majority of the voters, so a slow minority of followers is
// harmless.
func withSlowVoters(limit api.Limit, s *consensus.State, p consensus.Pipeline, samples map[topology.NodeID]Sample) api.Limit {
	hasJobs := slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
	symptoms := []api.Cause{api.CauseSlowSink, api.CauseSlowTap, api.CauseSickNode, api.CauseUnknown, api.CauseNone}
	if !hasJobs || !slices.Contains(symptoms, limit.Cause) {
		return limit
	}
	var slow []string
	fast := 0
	for _, id := range s.Voters {
		// LogWrite is how long the voter takes to write a Raft entry to disk, as of the end of the sample.
		if sample, responded := samples[id]; sample.After.LogWrite >= health.SlowWriteThreshold {
			slow = append(slow, fmt.Sprintf("%s on %s", formatDuration(sample.After.LogWrite), id))
		} else if responded {
			fast++
		}
	}
	if len(slow) == 0 || samples[s.Leader].After.LogWrite < health.SlowWriteThreshold && 2*fast > len(s.Voters) {
		return limit
	}
	return api.Limit{
		Cause:  api.CauseSlowVoter,
		Text:   fmt.Sprintf("its jobs wait for the cluster's log. The leader is %s, and a write to disk takes %s.", s.Leader, strings.Join(slow, ", ")),
		Advice: "Put --data-dir on a faster disk there. A slow leader hands over by itself if a majority of the voters is fast.",
	}
}
