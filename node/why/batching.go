package why

import (
	"slices"
	"time"

	"weir/topology"
)

// A role that works in batches starts the next one as soon as any record waits. It is therefore always busy, even at a fraction of the
// rate that larger batches would reach. Its busy time proves nothing, so the rules skip it while its input is limited for another reason.

const (
	// unhindered is the share of its time up to which a role may be blocked, and still count as running at its own pace.
	unhindered = 0.1
	// longBatchWrite is how long a write may last before its sink is named, although another role sets the pace.
	longBatchWrite = 10 * time.Second
)

// onlySeemsBusy reports whether the role is working in batches, and would get no more input if it were faster.
func (r *roleLoad) onlySeemsBusy() bool {
	batches := r.Kind.Ends() || r.Kind == topology.KindWhole || r.Settings["batch"] != ""
	return batches && len(r.instances) > 0 && r.busiest().busy() >= minBlocked && r.inputLimited(make(map[*roleLoad]bool))
}

// inputLimited reports whether all input of the role is limited by something other than the role and its downstream. known caches the
// results, since forks and merges multiply the paths.
func (r *roleLoad) inputLimited(known map[*roleLoad]bool) bool {
	limited, ok := known[r]
	if ok {
		return limited
	}
	for _, e := range r.in {
		if e.limitedElsewhere(known) {
			limited = true
		} else if e.InflightRecords > 0 || e.PerSecond > 0 {
			limited = false
			break
		}
	}
	known[r] = limited
	return limited
}

// limitedElsewhere reports whether the edge carries all that its sender can produce.
func (e *edgeLoad) limitedElsewhere(known map[*roleLoad]bool) bool {
	sender := e.from
	switch {
	case len(sender.instances) == 0:
		return false
	case e.blocked() >= unhindered: // A short wait in the middle of the graph may never reach the role that sets the pace.
		return !sender.Kind.Reads() && sender.inputLimited(known)
	case sender.blocked() >= minBlocked: // It waits for another branch.
		return true
	case sender.Kind == topology.KindTap: // The clients of put and of jobs wait for acks, so an idle tap does not prove a lack of input.
		onePartitionWaits := e.blockedTime.Seconds() >= minBlocked*Window.Seconds()
		return sender.Handlers > 0 && !onePartitionWaits && !sender.Put && sender.Jobs == nil
	}
	return sender.setsPace() || sender.inputLimited(known)
}

// setsPace reports whether the role is at a limit of its own.
func (r *roleLoad) setsPace() bool {
	if len(r.instances) == 0 {
		return false
	}
	oneHandlerBusy := r.busy()*float64(r.Handlers) >= minBusy
	return r.busiest().busy() >= minBusy || checkReportedWait(r) != nil || checkHotKey(r) != nil || oneHandlerBusy && checkSlowRecords(r) != nil
}

// blocked returns the share of the sender's time in which it waits for this edge. If the edges cannot be told apart, each gets all of it.
func (e *edgeLoad) blocked() float64 {
	sender, longest := e.from, time.Duration(0)
	for _, other := range sender.out {
		longest = max(longest, other.blockedTime)
	}
	lacksMemory := slices.ContainsFunc(sender.instances, func(p roleInstance) bool { return p.after.LacksMemory })
	if longest == 0 || lacksMemory || sender.Send == topology.SendSplit {
		return sender.blocked()
	}
	return sender.blocked() * float64(e.blockedTime) / float64(longest)
}
