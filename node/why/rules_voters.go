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

// withSlowVoters takes the diagnosed bottleneck of a pipeline, of type api.Limit, and replaces it if the real cause is
// slow Raft commits. That can happen in a pipeline that accepts jobs. Jobs and their results are stored in the Raft
// log, so the pipeline's tap and sink both wait for commits, and only appear to be slow or hung. A commit needs a disk
// write on the leader and on a majority of the voters, so a slow minority of followers is harmless.
//
// samples has an entry for each node that responded. It holds the node's status reports from the start and from the end
// (After) of a short measurement.
func withSlowVoters(bottleneck api.Limit, s *consensus.State, p consensus.Pipeline, samples map[topology.NodeID]Sample) api.Limit {
	hasJobs := slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
	symptoms := []api.Cause{api.CauseSlowSink, api.CauseSlowTap, api.CauseSickNode, api.CauseUnknown, api.CauseNone}
	if !hasJobs || !slices.Contains(symptoms, bottleneck.Cause) {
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
	if len(slow) == 0 || samples[s.Leader].After.LogWrite < health.SlowWriteThreshold && 2*fast > len(s.Voters) {
		return bottleneck
	}
	return api.Limit{
		Cause:  api.CauseSlowVoter,
		Text:   fmt.Sprintf("its jobs wait for the cluster's log. The leader is %s, and a write to disk takes %s.", s.Leader, strings.Join(slow, ", ")),
		Advice: "Put --data-dir on a faster disk there. A slow leader hands over by itself if a majority of the voters is fast.",
	}
}
