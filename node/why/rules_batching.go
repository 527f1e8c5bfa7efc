package why

import (
	"slices"
	"time"

	"weir/topology"
)

// `weir why` finds a pipeline's bottleneck by applying rules to the measured activity of each role (roleLoad) and edge
// (edgeLoad). An instance is a role on one node. busy is the fraction of time spent in handlers, and blocked the
// fraction spent waiting for downstream roles.
//
// This file keeps those rules from blaming a role only because it works in batches. Such a role starts its next batch as
// soon as any record is waiting. It is therefore always busy, even at a fraction of the rate that larger batches would
// reach. Its busy time proves nothing, so the rules skip it while its input is limited for another reason.

const (
	// minEdgeBlocked is the fraction of its time that a sender must wait for an edge to count as slowed down by it.
	minEdgeBlocked = 0.1
	// maxBatchWriteTime is how long a write may last before its sink is reported, even though an upstream role limits
	// the throughput.
	maxBatchWriteTime = 10 * time.Second
)

// onlySeemsBusy reports whether the role is busy with batches, but would receive no more input if it were faster.
func (r *roleLoad) onlySeemsBusy() bool {
	isBatching := r.Kind.Ends() || r.Kind == topology.KindWhole || r.Settings["batch"] != "" // Ends is true of a role that stores its records, such as a sink.
	// The role must be busy for a significant fraction of its time on some node. This reuses minBlocked, the fraction at
	// which a blocked role counts as under backpressure.
	return isBatching && len(r.instances) > 0 && r.busiestInstance().busy() >= minBlocked && r.isInputLimited(make(map[*roleLoad]bool))
}

// isInputLimited reports whether all input of the role is limited by something other than the role itself and the roles
// downstream of it. memo caches the results, because forks and merges multiply the paths through the graph.
func (r *roleLoad) isInputLimited(memo map[*roleLoad]bool) bool {
	limited, ok := memo[r]
	if ok {
		return limited
	}
	for _, e := range r.in {
		if e.isLimitedElsewhere(memo) {
			limited = true
		} else if e.InflightRecords > 0 || e.PerSecond > 0 {
			limited = false
			break
		}
	}
	memo[r] = limited
	return limited
}

// isLimitedElsewhere reports whether the edge already carries everything that its sender can produce.
func (e *edgeLoad) isLimitedElsewhere(memo map[*roleLoad]bool) bool {
	sender := e.from
	switch {
	case len(sender.instances) == 0:
		return false
	// The sender waits for this edge, but that alone does not make the edge the limit. A brief wait in the middle of the
	// graph may never slow down the upstream role that limits the throughput. So check the sender's own input, unless it
	// has none because it is a source of records (Kind.Reads).
	case e.blocked() >= minEdgeBlocked:
		return !sender.Kind.Reads() && sender.isInputLimited(memo)
	case sender.blocked() >= minBlocked: // the sender waits for another branch
		return true
	// A tap that is not blocked normally lacks input. That does not follow if clients feed it with `weir put` (Put) or with
	// jobs, because they wait for acks before they send more.
	case sender.Kind == topology.KindTap:
		// The sender's blocked fraction is an average over its partitions, so also compare the edge's blocked time with the
		// length of the sampling period (Window).
		onePartitionWaits := e.blockedTime.Seconds() >= minBlocked*Window.Seconds()
		return sender.Handlers > 0 && !onePartitionWaits && !sender.Put && sender.Jobs == nil
	}
	return sender.isAtOwnLimit() || sender.isInputLimited(memo)
}

// isAtOwnLimit reports whether the role runs as fast as it can, for a reason that lies in the role itself.
func (r *roleLoad) isAtOwnLimit() bool {
	if len(r.instances) == 0 {
		return false
	}
	oneHandlerBusy := r.busy()*float64(r.Handlers) >= minBusy
	// The checks are rules that return non-nil if they apply: the role itself reports a wait such as a rate limit, its
	// records queue behind one key, or a few slow records hold it up.
	return r.busiestInstance().busy() >= minBusy || checkReportedWait(r) != nil || checkHotKey(r) != nil || oneHandlerBusy && checkSlowRecords(r) != nil
}

// blocked returns the fraction of the sender's time that it spends waiting for this edge. If the waiting cannot be
// attributed to individual edges, each edge is charged with all of it.
func (e *edgeLoad) blocked() float64 {
	sender, longest := e.from, time.Duration(0)
	for _, other := range sender.out {
		longest = max(longest, other.blockedTime)
	}
	lacksMemory := slices.ContainsFunc(sender.instances, func(inst roleInstance) bool { return inst.after.LacksMemory }) // after is the instance's report at the end of the sampling period.
	// With SendSplit each record takes any one edge, so the sender does not wait for a particular one.
	if longest == 0 || lacksMemory || sender.Send == topology.SendSplit {
		return sender.blocked()
	}
	return sender.blocked() * float64(e.blockedTime) / float64(longest)
}
