package report

import (
	"time"

	"weir/consensus"
	"weir/topology"
)

// restartGapThreshold is how much later than the first tap or sink another one must start to count as restarted. It
// applies to pipelines whose checkpoints cannot show a restart: those without any, and those that read on a schedule.
const restartGapThreshold = 5 * time.Second

// countedSince returns since when a pipeline's totals of records read and written are complete. The counters live in
// the memory of each node, so a restart resets them, and the status would otherwise suggest that records were lost.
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
	// Without claims there are no checkpoints, and taps that read on a schedule resume from one in every run.
	if len(p.Claims) == 0 || p.Schedule.Reads() {
		resumed = max(inMS, outMS)-firstMS > restartGapThreshold.Milliseconds()
	}
	if !resumed {
		return 0, 0
	}
	return inMS, outMS
}
