package report

import (
	"time"

	"weir/consensus/state"
	"weir/topology"
)

// restartGapThreshold is used to guess whether a tap or sink has restarted, when its report does not show that. It counts
// as restarted if it started this much later than the first of the pipeline's taps and sinks.
const restartGapThreshold = 5 * time.Second

// countedSince returns the times from which a pipeline's totals of records read and written have been counted. The
// counters live in the memory of each node, so a restart resets them, and the status would otherwise suggest that records
// were lost. survey holds the latest status report of each node.
//
// The results are the latest start of a tap and the latest start of a sink, in Unix milliseconds. Both are 0 if all taps
// and sinks have been running from the beginning, so that the totals are complete.
func (survey Survey) countedSince(p state.Pipeline) (lastTapMS, lastSinkMS int64) {
	var firstStartMS int64
	resumed := false
	for _, r := range survey.roleReports(p.Name) {
		role, _ := p.Role(r.Role)
		switch {
		case r.StartedMS == 0:
			continue
		case role.Kind == topology.KindTap:
			lastTapMS = max(lastTapMS, r.StartedMS)
		case role.Kind == topology.KindSink:
			lastSinkMS = max(lastSinkMS, r.StartedMS)
		default:
			continue
		}
		if firstStartMS == 0 || r.StartedMS < firstStartMS {
			firstStartMS = r.StartedMS
		}
		resumed = resumed || r.Resumed // the pipeline had already acked input when this role started on its node
	}
	// The Resumed flags cannot reveal a restart in two cases, so compare the start times instead. A pipeline without claims
	// has no checkpoints, so the flags are never set. A pipeline whose runs are started by a cron schedule (Schedule.Reads)
	// resumes from a checkpoint in every run, so they are set even without a restart.
	if len(p.Claims) == 0 || p.Schedule.Reads() {
		resumed = max(lastTapMS, lastSinkMS)-firstStartMS > restartGapThreshold.Milliseconds()
	}
	if !resumed {
		return 0, 0
	}
	return lastTapMS, lastSinkMS
}
