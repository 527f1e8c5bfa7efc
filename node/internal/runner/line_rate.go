package runner

import (
	"context"
	"time"

	"weir/internal/base/ratemeter"
	"weir/internal/base/wait"
	"weir/node/internal/hotswap"
	"weir/topology"
)

// sampleLineRates observes the roles' counts of lines until ctx is done, so that even a single report has recent rates.
func (rn *Runner) sampleLineRates(ctx context.Context) {
	for wait.Sleep(ctx, ratemeter.Interval) == nil {
		for _, rr := range rn.allRoles() {
			rr.lineRate.Observe(time.Now(), rr.finishedLines())
		}
	}
}

// finishedLines returns how many lines a tap has read, or how many lines of its input any other role has finished.
func (rr *roleRunner) finishedLines() uint64 {
	if rr.inlet == nil {
		return rr.tap.LinesRead()
	}
	lines := rr.inlet.FinishedLines()
	if !rr.callsForEachLine() {
		return lines
	}
	// The inlet counts a block only at its end, which may take minutes. The calls show the progress within it. Each unfinished
	// record has about one call that has not returned.
	calls := hotswap.CallStats(rr.cfg.Handler)
	started, unfinished := calls.Made+calls.Remembered, calls.Discarded+uint64(rr.inlet.Stats().Unfinished)
	return max(lines, started-min(unfinished, started))
}

// callsForEachLine reports whether the role counts the calls for a block one by one, and not all when the block starts.
func (rr *roleRunner) callsForEachLine() bool {
	if h, ok := hotswap.Running(rr.cfg.Handler).(functionReporter); ok {
		if isFunction, _ := h.DescribeFunction(); isFunction {
			return true
		}
	}
	return rr.kind == topology.KindLine || rr.kind == topology.KindHTTP
}
