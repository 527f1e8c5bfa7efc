package report

import (
	"time"

	"weir/consensus"
	"weir/topology"
)

// restartGapThreshold serves to detect restarts in pipelines whose checkpoints cannot show one: those without checkpoints,
// and those that read on a schedule. A tap or sink counts as restarted if it started this much later than the earliest.
const restartGapThreshold = 5 * time.Second

// countedSince returns the times from which a pipeline's totals of records read and written have been counted. The
// counters live in the memory of each node, so a restart resets them, and the status would otherwise suggest that records
// were lost. v holds the latest status report of each node.
//
// The results are the latest start of a tap and the latest start of a sink, in Unix milliseconds. Both are 0 if no tap
// or sink has started in the middle of the pipeline's work.
func (v Survey) countedSince(p consensus.Pipeline) (inMS, outMS int64) {
	var firstMS int64
	resumed := false
	for _, r := range v.roleReports(p.Name) {
		role, _ := p.Role(r.Role)
		switch {
		case r.StartedMS == 0:
			continue
		case role.Kind == topology.KindTap:
			inMS = max(inMS, r.StartedMS)
		case role.Kind == topology.KindSink:
			outMS = max(outMS, r.StartedMS)
		default:
			continue
		}
		if firstMS == 0 || r.StartedMS < firstMS {
			firstMS = r.StartedMS
		}
		resumed = resumed || r.Resumed // the pipeline had already acked input when r started
	}
	// r.Resumed says nothing in two cases. A pipeline without claims has no checkpoints to resume from. One whose taps read on
	// a schedule (Schedule.Reads) resumes from a checkpoint in every run.
	if len(p.Claims) == 0 || p.Schedule.Reads() {
		resumed = max(inMS, outMS)-firstMS > restartGapThreshold.Milliseconds()
	}
	if !resumed {
		return 0, 0
	}
	return inMS, outMS
}
