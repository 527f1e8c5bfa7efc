package why

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"weir/node/api"
	"weir/topology"
)

// longWriteThreshold is how long a sink's write must have been running to count as the bottleneck, regardless of all
// other measurements.
const longWriteThreshold = 2 * time.Second

// markUnhealthy attaches to each role its unhealthy nodes, which the API calls sick. It prepares for the rules in this
// file, by which `weir why` finds that an unhealthy node or disk is a pipeline's bottleneck.
//
// The rules work on a sample: the change in the nodes' reports over a short period. A roleLoad is one role's activity in
// the sample, summed over its instances, one for each node. Each check function examines one role. It returns nil, or a
// diagnosis (an api.Limit) that roleLoad.blame builds from a cause, advice and an explanation.
//
// An ejected node gets only probes, so it delays no records even if its handlers hang. markUnhealthy therefore removes
// it from the role's activity, unless it is the role's only node.
func (p *pipelineLoad) markUnhealthy(all []api.SickNode) {
	for _, r := range p.allRoles {
		r.unhealthy = slices.DeleteFunc(slices.Clone(all), func(n api.SickNode) bool { return n.Role != r.Name })
		for _, n := range r.unhealthy {
			i := slices.IndexFunc(r.instances, func(inst roleInstance) bool { return string(inst.nodeID()) == n.Node })
			if n.State == api.SickOut && i >= 0 && len(r.instances) > 1 { // SickOut: ejected
				r.workStats = r.workExcept(r.instances[i]) // Sum up the activity again, without that instance.
				r.instances = slices.Delete(r.instances, i, i+1)
			}
		}
	}
}

// checkUnhealthyDisk detects a role whose state or cached responses (`remember`) are on a disk that accepts no writes.
func checkUnhealthyDisk(r *roleLoad) *api.Limit {
	if r.disk.Cause == "" {
		return nil
	}
	advice := "Check that disk: nothing is lost meanwhile."
	if r.disk.Cause == "full" {
		advice = "Free some disk space: nothing is lost meanwhile."
	}
	what := "its responses"           // the message's word for cached responses
	if r.Kind == topology.KindWhole { // All roles with state have this kind.
		what = "its state"
	}
	return r.blame(api.CauseSickNode, advice, "It cannot store %s, since %s.", what, r.disk.Text)
}

// checkEjectedKeyOwner detects a node that has been ejected, but still owns slots of a keyed edge. The records for those
// slots wait until the orchestrator moves them.
func checkEjectedKeyOwner(r *roleLoad) *api.Limit {
	n, ok := find(r.unhealthy, func(n api.SickNode) bool { return n.State == api.SickMoving }) // SickMoving: ejected, and its slots have not moved yet
	if !ok {
		return nil
	}
	return r.blame(api.CauseSickNode, "Only a leader can move them: weir status shows whether there is one.",
		"The records of some keys wait for node %s, which is unhealthy.", n.Node)
}

// checkHungWrite detects a sink's write that neither completes nor fails, even before a sender has classified its node
// as unhealthy. If writes are slow on all nodes, it blames the sink and not the node.
func checkHungWrite(r *roleLoad) *api.Limit {
	if len(r.instances) == 0 {
		return nil
	}
	// before and after are an instance's reports at the start and the end of the sample. In a report, Hung is how long the
	// current write has lasted, or 0 during its first second.
	slowest := slices.MaxFunc(r.instances, func(a, b roleInstance) int { return cmp.Compare(a.after.Hung, b.after.Hung) })
	// Waits is set if the sink is retrying a failed write, which another rule reports.
	if slowest.after.Hung < longWriteThreshold || slowest.after.Waits != "" {
		return nil
	}
	msg := fmt.Sprintf("A write on node %s has lasted %s", slowest.nodeID(), formatDuration(slowest.after.Hung))
	peer, hasHealthyPeer := find(r.instances, func(inst roleInstance) bool { return inst.before.Hung == 0 && inst.after.Hung == 0 })
	// A long write on all nodes is harmless if the sink is merely writing a large batch, while an upstream role that already
	// runs as fast as it can limits the throughput. That excuse holds only up to maxBatchWriteTime.
	if !hasHealthyPeer && slowest.after.Hung < maxBatchWriteTime && r.onlySeemsBusy() && slices.ContainsFunc(r.upstream(), (*roleLoad).isAtOwnLimit) {
		return nil
	}
	if !hasHealthyPeer {
		limit := checkSlowSink(r)
		if limit != nil {
			limit.Text += " " + msg + "."
		}
		return limit
	}
	return r.blame(api.CauseSickNode, fmt.Sprintf("Check the disk or server that %s writes to.", slowest.nodeID()),
		"%s, while none is late on %s.", msg, peer.nodeID())
}

// checkAvoidedNode detects a slow node to which the senders currently give almost no work. The sample has too little
// data on such a node, so this rule uses its totals since the role started.
func checkAvoidedNode(r *roleLoad) *api.Limit {
	peer := r.busiestInstance()
	baseline := peer.sinceStart()
	for _, inst := range r.instances {
		own := inst.sinceStart()
		// The node must not be saturated (minBusy), and must have processed fewer than minSignificant records in the sample.
		// minSignificant also serves as a factor: since the start, the busiest node must have processed that many times more
		// records, and each of them that many times faster.
		if inst.busy() < minBusy && inst.records < minSignificant && own.records > 0 &&
			baseline.records >= minSignificant*own.records && own.timePerRecord() >= minSignificant*baseline.timePerRecord() {
			return r.blame(api.CauseSlowNode, fmt.Sprintf("Check that machine, or weir drain %s.", inst.nodeID()),
				"Node %s takes %s a record so far, and gets little work: %s takes %s.",
				inst.nodeID(), formatDuration(own.timePerRecord()), peer.nodeID(), formatDuration(baseline.timePerRecord()))
		}
	}
	return nil
}
