package admin

import (
	"time"

	"weir/internal/base/clockskew"
	"weir/node/internal/report"
	"weir/topology"
)

// wrongClocks returns how far each wrong clock is ahead of the others. The reports must come from one poll.
func wrongClocks(reports map[topology.NodeID]report.Node) map[topology.NodeID]time.Duration {
	clocks := make(map[topology.NodeID]time.Time)
	for id, r := range reports {
		if r.ClockMS != 0 {
			clocks[id] = time.UnixMilli(r.ClockMS)
		}
	}
	return clockskew.Outliers(clocks, time.Now())
}

// logWrongClocks logs the nodes whose clocks have become wrong since the previous call.
func (l *failureLogger) logWrongClocks(reports map[topology.NodeID]report.Node) {
	offsets := wrongClocks(reports)
	for id, offset := range offsets {
		if l.clockOffsets[id] == 0 {
			l.log.Warn("the clock of a node is wrong: synchronize it", "peer", id, "offset", offset)
		}
	}
	l.clockOffsets = offsets
}
