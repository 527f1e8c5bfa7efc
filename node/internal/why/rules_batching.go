package why

import (
	"slices"
	"time"

	"weir/topology"
)

// `weir why` finds a pipeline's bottleneck by applying rules to the activity of each role (roleLoad) and edge (edgeLoad)
// during a short sampling period. An instance is a role on one node. busy is the fraction of time spent in handlers, and
// blocked the fraction spent waiting for downstream roles. A role counts as saturated if busy reaches minBusy, and as
// under backpressure if blocked reaches the lower threshold minBlocked.
//
// This file keeps those rules from blaming a role only because it works in batches. Such a role starts its next batch as
// soon as any record is waiting. It is therefore always busy, even at a fraction of the rate that larger batches would
// reach. Its busy time proves nothing, so the rules skip it if something upstream determines how fast its input comes.

const (
	// minEdgeBlocked is the fraction of time spent waiting for an edge from which that edge counts as slowing its sender.
	minEdgeBlocked = 0.1
	// maxBatchWriteTime is the longest write that is tolerated in a sink that only seems busy. A longer one is reported anyway.
	maxBatchWriteTime = 10 * time.Second
)

// onlySeemsBusy reports whether the role is busy with batches, but would receive no more input if it were faster.
func (r *roleLoad) onlySeemsBusy() bool {
	// Sinks and whole-input roles store their records in batches; Kind.IsDestination is true of both. Other roles work in
	// batches if they have the setting "batch".
	isBatching := r.Kind.IsDestination() || r.Kind == topology.KindWhole || r.Settings["batch"] != ""
	// The role must be busy for a significant fraction of its time on some node. minBlocked only serves as that fraction.
	return isBatching && len(r.instances) > 0 && r.busiestInstance().busy() >= minBlocked && r.isInputLimited(make(map[*roleLoad]bool))
}

// isInputLimited reports whether all input of the role is limited by something other than the role itself and the roles
// downstream of it. memo caches the results, because forks and merges multiply the paths through the graph.
func (r *roleLoad) isInputLimited(memo map[*roleLoad]bool) bool {
	limited, ok := memo[r]
	if ok {
		return limited
	}
	// At least one incoming edge must be limited elsewhere, and all other incoming edges must be idle.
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
	// The sender waits for this edge, but that alone does not make the edge the limit: a role further upstream may be slower
	// still, so that the wait costs no throughput. The sender's own input therefore decides. A source of records, for which
	// Kind.IsSource is true, has no input, so its wait does cost throughput.
	case e.blocked() >= minEdgeBlocked:
		return !sender.Kind.IsSource() && sender.isInputLimited(memo)
	case sender.blocked() >= minBlocked: // the sender waits for another branch
		return true
	// A tap that is not blocked is normally limited by the arrival of its input. The exception is a tap that clients feed
	// with `weir put` or with jobs. They wait for acks before they send more, so a slow edge slows the input itself.
	case sender.Kind == topology.KindTap:
		// sender.blocked is an average over the tap's partitions, which hides a single partition that waits. To detect that,
		// compare the edge's total blocked time with Window, the length of the sampling period.
		onePartitionWaits := e.blockedTime.Seconds() >= minBlocked*Window.Seconds()
		return sender.Handlers > 0 && !onePartitionWaits && !sender.Put && sender.Jobs == nil // A tap's Handlers is the number of partitions that it reads.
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
	// inst.after is the instance's report at the end of the sampling period.
	lacksMemory := slices.ContainsFunc(sender.instances, func(inst roleInstance) bool { return inst.after.LacksMemory })
	// The sender waits for no particular edge if it lacks memory, or if it has `send: split`, where a record may take any edge.
	if longest == 0 || lacksMemory || sender.Send == topology.SendSplit {
		return sender.blocked()
	}
	return sender.blocked() * float64(e.blockedTime) / float64(longest)
}
