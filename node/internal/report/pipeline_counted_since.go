package report

import (
	"cmp"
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
// The results are the earliest starts of the taps and of the sinks that the totals include, in Unix milliseconds. Both are 0
// if all taps and sinks have been running from the beginning, so that the totals are complete.
func (survey Survey) countedSince(p state.Pipeline) (firstTapMS, firstSinkMS int64) {
	var lastStartMS int64
	resumed, hasEnded := false, false
	for _, r := range survey.roleReports(p.Name) {
		role, _ := p.Role(r.Role)
		switch {
		case r.StartedMS == 0:
			continue
		case role.Kind == topology.KindTap:
			firstTapMS = earlier(firstTapMS, r.StartedMS)
		case role.Kind == topology.KindSink:
			firstSinkMS = earlier(firstSinkMS, r.StartedMS)
		default:
			continue
		}
		hasEnded = hasEnded || r.Past // the counters are those of an incarnation that has ended
		lastStartMS = max(lastStartMS, r.StartedMS)
		resumed = resumed || r.Resumed // the pipeline had already acked input when this role started on its node
	}
	// The Resumed flags cannot reveal a restart in two cases, so compare the start times instead. A pipeline without claims
	// has no checkpoints, so the flags are never set. A pipeline whose runs are started by a cron schedule (Schedule.Reads)
	// resumes from a checkpoint in every run, so they are set even without a restart.
	if len(p.Claims) == 0 || p.Schedule.Reads() {
		resumed = lastStartMS-earlier(firstTapMS, firstSinkMS) > restartGapThreshold.Milliseconds()
	}
	if !resumed && !hasEnded {
		return 0, 0
	}
	return firstTapMS, firstSinkMS
}

// earlier returns the earlier of two times, where 0 stands for an unknown one.
func earlier(aMS, bMS int64) int64 { return min(cmp.Or(aMS, bMS), cmp.Or(bMS, aMS)) }
