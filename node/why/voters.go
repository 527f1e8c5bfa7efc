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

// slowVoters corrects the limit of a pipeline of jobs while commits are slow. Its tap and its sink wait for the log, so they only seem
// slow or hung. A commit needs the disks of the leader and of a majority.
func slowVoters(limit api.Limit, s *consensus.State, p consensus.Pipeline, samples map[topology.NodeID]Sample) api.Limit {
	hasJobs := slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
	symptoms := []api.Cause{api.CauseSlowSink, api.CauseSlowTap, api.CauseSickNode, api.CauseUnknown, api.CauseNone}
	if !hasJobs || !slices.Contains(symptoms, limit.Cause) {
		return limit
	}
	var slow []string
	fast := 0
	for _, id := range s.Voters {
		if sample, answered := samples[id]; sample.After.LogWrite >= health.SlowWriteThreshold {
			slow = append(slow, fmt.Sprintf("%s on %s", short(sample.After.LogWrite), id))
		} else if answered {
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
