package report

import (
	"time"

	"weir/consensus"
	"weir/topology"
)

// restartGap is how much later than another role a role must start to count as restarted, where no checkpoint tells.
const restartGap = 5 * time.Second

// countedSince returns the latest start of a tap and of a sink, in Unix milliseconds. Counts live in the memory of their node, so they
// are complete only from then on. Both times are 0 if no role has started in the middle of the pipeline's work.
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
		resumed = resumed || r.Resumed
	}
	if len(p.Claims) == 0 || p.Schedule.Reads() {
		resumed = max(inMS, outMS)-firstMS > restartGap.Milliseconds()
	}
	if !resumed {
		return 0, 0
	}
	return inMS, outMS
}
