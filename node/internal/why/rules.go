package why

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/stream"
	"weir/topology"
)

// This file has the rules by which `weir why` finds a pipeline's bottleneck. They work on a sample, which is the load of
// every role and edge as measured over a short period. The constants below are their thresholds. These are heuristics:
// the tests provoke each kind of bottleneck, and the resulting measurements are far from these values.
const (
	// minBusy is the fraction of its time that a role must be busy to count as saturated. It is below 1 because
	// handlers pause briefly between batches.
	minBusy = 0.75
	// minThrottled is the fraction of its time that a role must wait for its rate limit to count as throttled. Timers
	// that fire late reduce the measured value.
	minThrottled = 0.65
	// minBlocked is the fraction of its time that a role must be blocked to count as under backpressure.
	minBlocked = 0.3
	// skewFactor is the multiple of the other nodes' load, or of their time per record, at which one node is an
	// outlier.
	skewFactor = 3
	// minSignificant is the smallest number of records, or of lost packets, that is more than noise. Some rules require
	// that many for each node or handler.
	minSignificant = 5
	// idleNodeCPUs is how many CPUs a node uses if its role only waits (measured: 1.2 CPUs for 28 nodes). A node whose role
	// computes uses at least minComputeCPUs more, unless many such nodes share the machine.
	idleNodeCPUs, minComputeCPUs = 0.04, 0.1
	// shortRunTime is the time per record below which, on a busy machine, starting a process is a large part of the
	// work.
	shortRunTime = 50 * time.Millisecond
	// maxHotKeyHandlers is the highest average number of busy handlers that is seen when most records have the same
	// key.
	maxHotKeyHandlers = 2
	// minPacketLoss is the fraction of lost packets that slows a link down. Congestion control loses some packets even on a
	// healthy link, as it tries higher rates, but fewer than this.
	minPacketLoss = 0.02
)

// A bottleneckRule tests one role for one kind of bottleneck. It returns the diagnosis, an api.Limit, or nil if it does
// not apply. Most rules build the diagnosis by calling the method blame of the role or edge that is at fault, with a
// cause, advice for the user, and a sentence that gives the evidence.
//
// A role has one instance on each of its nodes. The fields before and after of an instance are the node's reports at the
// start and the end of the sampling period, whose length is the constant Window. A role is busy while its handlers work,
// and blocked while it waits for downstream roles. It holds records (holdsRecords) if some records spent the entire
// period at the role itself.
type bottleneckRule func(*roleLoad) *api.Limit

// findBottleneck determines what limits the pipeline's throughput, for `weir why`. It works on the load that was
// measured during the sampling period, and on status, the pipeline's status at the end of that period.
//
// The rules run in order from the most to the least certain, and the first match wins. A role is under pressure if
// records or jobs are waiting for it.
//
//  1. Causes that stop a role entirely: a pause, a missing node, an unhealthy disk or node.
//  2. Roles under pressure that are saturated, or limited by a rate or by a link's memory.
//  3. Waits that a role reports itself, and packet loss.
//  4. Roles under pressure that are not saturated: hot keys, slow branches, low memory, slow records, slow links.
//  5. A tap that cannot read any faster.
//
// If no rule matches, the fallbacks look for other signs that the pipeline does not keep up.
func (p *pipelineLoad) findBottleneck(status api.Pipeline) api.Limit {
	switch status.State {
	case "failed":
		return api.Limit{Cause: api.CauseFailed, Text: "it has failed: " + status.Reason, Advice: "Fix that, and weir apply its file again."}
	case "scheduled":
		if status.Reason == "" {
			return api.Limit{Cause: api.CauseNone, Text: "nothing limits it: it waits for its next run.", Advice: "weir trigger starts one now."}
		}
	case "finished":
		return api.Limit{Cause: api.CauseNone, Text: "nothing limits it: it has finished."}
	}
	// A role that works in batches can be busy all the time without limiting anything, because it starts a batch for
	// whatever little input it has. Such a role only seems busy, and is no candidate.
	candidates := p.rolesWhere(func(r *roleLoad) bool { return r.isUnderPressure() && !r.onlySeemsBusy() })
	// p.blockingRoles are the roles that can slow the taps down. A role downstream of a lossy edge cannot, because that edge
	// drops records instead of applying backpressure.
	for _, stage := range []struct {
		roles []*roleLoad
		rules []bottleneckRule
	}{
		{p.blockingRoles, []bottleneckRule{p.checkPaused, p.checkLostInputNode, p.checkNoNode, checkUnhealthyDisk, checkEjectedKeyOwner, checkHungWrite, checkLoading,
			checkFewSlices, checkShortBatches}},
		{candidates, []bottleneckRule{checkLinkMemory, p.checkSaturated, p.checkRateLimit}},
		{p.rolesWhere(func(r *roleLoad) bool { return r.isUnderPressure() || r.holdsRecords() || r.Kind.IsSource() }),
			[]bottleneckRule{checkReportedWait, checkPacketLoss}},
		{candidates, []bottleneckRule{checkHotKey, checkSlowBranch, checkSenderMemory, checkAllProcessesBusy, checkSlowRecords, checkSlowLink}},
		{p.rolesWhere(func(r *roleLoad) bool { return r.Kind.IsSource() }), []bottleneckRule{checkSlowTap}},
	} {
		for _, check := range stage.rules {
			for _, r := range stage.roles {
				if limit := check(r); limit != nil {
					return *limit
				}
			}
		}
	}
	return *cmp.Or(p.checkStalled(status), p.checkIdleTap(), p.checkTapLag(status), p.checkJobBacklog(),
		&api.Limit{Cause: api.CauseNone, Text: p.describeKeepingUp(status)})
}

// checkStalled detects a pipeline that is stalled for a reason that no rule has identified. Either its status is
// "waiting", or an edge has records in flight and none was acked during the sampling period.
func (p *pipelineLoad) checkStalled(status api.Pipeline) *api.Limit {
	const advice = "weir status and weir logs may show more."
	if status.State == "waiting" {
		return &api.Limit{Cause: api.CauseUnknown, Text: "it waits: " + status.Reason + ".", Advice: advice}
	}
	for _, r := range p.blockingRoles {
		// On a keyed edge, each hash bucket of keys belongs to one node. waitingSlots counts the buckets whose records are
		// waiting for that node.
		if e, ok := find(r.out, func(e *edgeLoad) bool { return e.waitingSlots > 0 }); ok {
			return e.blame(api.CauseUnknown, advice, "The records of some keys wait for their node.")
		}
		stalled := func(e *edgeLoad) bool {
			// inFlightThroughout counts the records that were in flight for the entire period.
			return e.acked == 0 && (e.inFlightThroughout > 0 && !p.awaitsSinkFlush(e.to) || r.records == 0 && r.blocked() >= minBlocked)
		}
		if e, ok := find(r.out, stalled); ok {
			return e.blame(api.CauseUnknown, advice, "It is stalled: records are waiting, and none was acked in %s.", formatDuration(Window))
		}
	}
	return nil
}

// checkIdleTap detects a tap that reads nothing, and that reports why it has no input.
func (p *pipelineLoad) checkIdleTap() *api.Limit {
	for _, r := range p.blockingRoles {
		if inst, ok := find(r.instances, func(inst roleInstance) bool { return inst.after.Idle != "" }); ok && r.records == 0 {
			text := fmt.Sprintf("%s waits for input on %s: %s.", r.Name, inst.nodeID(), inst.after.Idle)
			return &api.Limit{Cause: api.CauseUnknown, Role: r.Name, Text: text}
		}
	}
	return nil
}

// awaitsSinkFlush reports whether the acks of a role are delayed for a harmless reason. That is so if the role, or a sink
// downstream of it, has buffered records in a file or an S3 object that it has not closed yet. It is also so if that sink
// is busy writing a batch, but keeps up with its input.
func (p *pipelineLoad) awaitsSinkFlush(r *roleLoad) bool {
	return slices.ContainsFunc(p.blockingRoles, func(sink *roleLoad) bool {
		writesBatch := sink.busy() >= minBusy && sink.onlySeemsBusy()
		return (sink.bufferedRecords() > 0 || writesBatch) && (sink == r || slices.Contains(sink.upstream(), r))
	})
}

// checkLostInputNode detects a whole-input role (`mode: whole`) that is waiting for a node which stores part of its
// input. No other node can replace that one.
func (p *pipelineLoad) checkLostInputNode(r *roleLoad) *api.Limit {
	if len(p.ShardsOf(r.Name)) > 0 {
		return p.checkLostShardOwner(r)
	}
	// Each node's part of the input is a partition with a claim. Look for an unfinished one whose node has left the roster.
	c, lost := find(p.Claims, func(c state.Claim) bool {
		return c.Role == r.Name && !c.Done && !slices.ContainsFunc(p.roster, func(n topology.Node) bool { return n.ID == c.Holder })
	})
	if !lost || r.Kind != topology.KindWhole {
		return nil
	}
	return &api.Limit{
		Cause: api.CauseNoNode, Role: r.Name, Text: fmt.Sprintf("%s waits for node %s, which has a part of its input.", r.Name, c.Holder),
		Advice: fmt.Sprintf("Start that node again, with its data directory. If it is permanently gone, weir cluster evict %s ends the run.", c.Holder),
	}
}

// checkLostShardOwner detects a state shard whose owner has left the roster, and whose backup has not taken over.
func (p *pipelineLoad) checkLostShardOwner(r *roleLoad) *api.Limit {
	for _, sh := range p.ShardsOf(r.Name) {
		// AwaitedFor names the missing nodes that the shard is waiting for, if any.
		if nodes := report.AwaitedFor(p.Pipeline, sh, p.roster); nodes != "" {
			return &api.Limit{
				Cause: api.CauseNoNode, Role: r.Name, Text: fmt.Sprintf("%s waits for node %s, which has a part of its state.", r.Name, nodes),
				Advice: "Start that node again, with its data directory. If it is permanently gone, weir cluster evict NODE ends the run.",
			}
		}
	}
	return nil
}

// checkPaused detects that the pipeline or the role is paused.
func (p *pipelineLoad) checkPaused(r *roleLoad) *api.Limit {
	switch {
	case p.Paused:
		return &api.Limit{Cause: api.CausePaused, Text: "it is paused.", Advice: "weir resume " + p.Name + " resumes it."}
	case slices.Contains(p.PausedRoles, r.Name):
		return &api.Limit{
			Cause: api.CausePaused, Role: r.Name, Text: r.Name + " is paused.", Advice: "weir resume " + p.Name + "/" + r.Name + " resumes it.",
		}
	}
	return nil
}

// checkNoNode detects a role that runs on no node, or whose node or processor (a registered HTTP worker) does not
// respond.
func (p *pipelineLoad) checkNoNode(r *roleLoad) *api.Limit {
	available := func(other state.Processor) bool { return other.Name == r.Processor && other.AwayMS == 0 } // AwayMS is 0 if reachable
	if r.Processor != "" && !slices.ContainsFunc(p.processors, available) {
		return &api.Limit{Cause: api.CauseNoNode, Role: r.Name, Text: "no processor " + r.Processor + " responds.", Advice: "Start one."}
	}
	n, unresponsive := find(p.unresponsive, func(n topology.Node) bool { return p.ServedBy(n, r.Name) })
	if unresponsive && len(r.instances) > 0 && r.records == 0 && slices.ContainsFunc(r.in, func(e *edgeLoad) bool { return e.waitingSlots > 0 }) {
		return r.blame(api.CauseNoNode, "Start that node again: without a leader no other node can take over.",
			"Records wait for node %s, which does not respond.", n.ID)
	}
	if len(r.instances) > 0 || r.Put { // a tap for `weir put` needs no node
		return nil
	}
	if unresponsive {
		return &api.Limit{
			Cause: api.CauseUnknown, Role: r.Name, Text: fmt.Sprintf("nothing is known about %s: its node %s did not respond in time.", r.Name, n.ID),
			Advice: "That node is dead, or its machine is overloaded: try again.",
		}
	}
	// Needs lists the tags that a node must have to serve the role.
	flags := strings.Join(append([]string{"--role " + r.Name}, r.Needs...), " --tag ")
	return &api.Limit{
		Cause: api.CauseNoNode, Role: r.Name, Text: r.Name + " runs on no node.",
		Advice: "Start a node with " + flags + "; if there is one, weir status shows what it lacks.",
	}
}

// checkSaturated detects a role whose handlers are always busy on at least one node, and determines what they spend
// their time on.
func (p *pipelineLoad) checkSaturated(r *roleLoad) *api.Limit {
	if r.busiestInstance().busy() < minBusy {
		return nil
	}
	limit := cmp.Or(checkReportedWait(r), checkSlowNode(r), checkHotNode(r), checkAvoidedNode(r),
		checkCPU(r), checkSlowSink(r), checkFewHandlers(r), blameProgram(r))
	isComputing := slices.Contains([]api.Cause{api.CauseCPU, api.CauseFewHandlers, api.CauseSlowProgram}, limit.Cause)
	if tap, ok := p.findLineTap(r); ok && isComputing && r.Kind == topology.KindEach { // only KindEach starts a process per record
		limit.Advice += fmt.Sprintf(" Its program starts for each line: if %s follows a file or reads other text, records: block there "+
			"gives it many lines per process.", tap.Name)
	}
	if isComputing {
		limit.Advice += p.adviseQuickFunction(r)
	}
	// Mention a merge that is waiting for r.
	if m, waits := find(p.blockingRoles, func(m *roleLoad) bool { return m.Assembly == topology.AssemblyParts && m.awaitsBranchOf(r) }); waits {
		limit.Text += fmt.Sprintf(" The merge at %s waits for this branch.", m.Name)
	}
	return limit
}

// findLineTap finds an upstream tap that sends r single lines, and might emit blocks of lines instead.
// Whether it really can depends on its input, which the cluster's state does not describe.
func (p *pipelineLoad) findLineTap(r *roleLoad) (tap *roleLoad, ok bool) {
	return find(r.upstream(), func(tap *roleLoad) bool {
		isDownstreamMerge := func(m *roleLoad) bool {
			return m.Assembly == topology.AssemblyParts && slices.Contains(m.upstream(), tap)
		}
		return tap.Kind == topology.KindTap && tap.Records == "line" && tap.Jobs == nil && !slices.ContainsFunc(p.allRoles, isDownstreamMerge)
	})
}

// awaitsBranchOf reports whether other is on some of the branches that lead to r, but not on all of them.
func (r *roleLoad) awaitsBranchOf(other *roleLoad) bool {
	via := func(e *edgeLoad) bool { return e.from == other || slices.Contains(e.from.upstream(), other) }
	return slices.ContainsFunc(r.in, via) && slices.ContainsFunc(r.in, func(e *edgeLoad) bool { return !via(e) })
}

// checkReportedWait detects a role whose own report explains its wait: a quarantine, a retry, an unavailable store,
// hung handlers or a rate limit.
func checkReportedWait(r *roleLoad) *api.Limit {
	logs := "weir logs " + r.Name + " shows more."
	if e, ok := find(r.in, func(e *edgeLoad) bool { return e.suspects > 0 }); ok {
		return r.blame(api.CauseQuarantine, "Wait: weir is checking whether one of them crashes nodes.",
			"A node died with %s in flight, which are now retried one at a time.", api.Plural(e.suspects, "record"))
	}
	for _, inst := range r.instances {
		// The field Waits of a report says why the role is retrying something, and DeadWaits why it cannot store its dead
		// letters. The cause for an unavailable store is CauseStoreAway.
		switch retryReason := cmp.Or(inst.after.Waits, inst.before.Waits); {
		case inst.after.DeadWaits != "":
			return r.blame(api.CauseStoreAway, "", "On %s, %s.", inst.nodeID(), inst.after.DeadWaits)
		case retryReason != "" && r.Kind == topology.KindSink:
			return r.blame(api.CauseStoreAway, "Bring the store back: nothing is lost meanwhile.", "On %s it cannot write: %s.", inst.nodeID(), retryReason)
		case retryReason != "":
			return r.blame(api.CauseRetry, logs, "On %s it pauses and tries again: %s.", inst.nodeID(), retryReason)
		case inst.after.Stuck > 0:
			return r.blame(api.CauseSlowProgram, logs, "On %s its handlers hang, past their deadline.", inst.nodeID())
		// Paced is the time spent waiting for the rate limit. It is 0 until the first wait has ended.
		case inst.throttledFraction() >= minThrottled, inst.sinceStart().Paced == 0 && inst.after.RateLimited:
			return r.rateBottleneck()
		}
	}
	if e, ok := find(r.in, func(e *edgeLoad) bool { return e.retries > 0 }); ok {
		return r.blame(api.CauseRetry, logs, "It has asked to retry %s later.", api.Plural(e.retries, "record"))
	}
	return nil
}

// checkLoading detects a function that has been loading on some node throughout the sample. A process whose calls all fail is
// replaced, so a function with a slow import that fails is loading most of the time. The failure is then the cause.
func checkLoading(r *roleLoad) *api.Limit {
	for _, inst := range r.instances {
		switch isLoading := inst.before.Loading > 0 && inst.after.Loading > inst.before.Loading; {
		case isLoading && inst.after.IsFailing():
			return cmp.Or(checkReportedWait(r), r.blame(api.CauseRetry, "weir dead list shows why.",
				"On %s every line has failed so far, and its function is loading again.", inst.nodeID()))
		case isLoading:
			return r.blame(api.CauseLoading, "Wait, or download its data in advance.",
				"On %s its function has been loading for %s.", inst.nodeID(), formatDuration(inst.after.Loading))
		}
	}
	return nil
}

// checkSlowNode detects a saturated node that takes much longer per record than the role's other nodes.
func checkSlowNode(r *roleLoad) *api.Limit {
	slowest := slices.MaxFunc(r.instances, func(a, b roleInstance) int { return cmp.Compare(a.timePerRecord(), b.timePerRecord()) })
	others := r.workExcept(slowest)
	if slowest.busy() < minBusy || others.records < minSignificant*uint64(len(r.instances)) || slowest.timePerRecord() < skewFactor*others.timePerRecord() {
		return nil
	}
	return r.blame(api.CauseSlowNode, fmt.Sprintf("Check that machine, or weir drain %s.", slowest.nodeID()),
		"Node %s takes %s a record, the others take %s.", slowest.nodeID(), formatDuration(slowest.timePerRecord()), formatDuration(others.timePerRecord()))
}

const skewedKeyAdvice = "Choose a key with more values: more nodes do not help."

// checkHotNode detects a node that receives most of the records of a keyed edge.
func checkHotNode(r *roleLoad) *api.Limit {
	e, keyed := find(r.in, func(e *edgeLoad) bool { return e.key != "" })
	busiest := r.busiestInstance()
	if !keyed || len(r.instances) < 2 || busiest.busy() < skewFactor*r.workExcept(busiest).busy() {
		return nil
	}
	return r.blame(api.CauseSkewedKey, skewedKeyAdvice, "The key %s is skewed: node %s is busy %s, the others %s.",
		e.key, busiest.nodeID(), api.Percent(busiest.busy()), api.Percent(r.workExcept(busiest).busy()))
}

// checkHotKey detects a role whose handlers are mostly idle while records queue behind earlier records with the same
// key.
func checkHotKey(r *roleLoad) *api.Limit {
	e, keyed := find(r.in, func(e *edgeLoad) bool { return e.key != "" })
	busiest := r.busiestInstance()
	busyHandlers := r.busy() * float64(r.Handlers) // average number of busy handlers
	// A hot key keeps very few handlers busy while many records wait. At least one handler must be at work, though: either it
	// is busy for most of the period, or the role holds records and its busiest node works more than it is blocked.
	if !keyed || busyHandlers > maxHotKeyHandlers || r.heldRecords() < minSignificant*maxHotKeyHandlers ||
		busyHandlers < minBusy && !(r.holdsRecords() && busiest.Busy > busiest.Blocked) {
		return nil
	}
	return r.blame(api.CauseSkewedKey, skewedKeyAdvice, "The key %s is skewed: most records have the same key, and node %s processes those one at a time.",
		e.key, busiest.nodeID())
}

// checkCPU detects a role that is computing on machines with no CPU to spare.
func checkCPU(r *roleLoad) *api.Limit {
	var used float64
	for _, inst := range r.instances {
		if inst.sample.CPUSpent { // the machine's CPUs were saturated
			used += inst.sample.CPU
		}
	}
	// The machines may be saturated by something else. Blame the CPU only if the role's nodes use clearly more than idle
	// ones: minComputeCPUs more each, or a quarter of the machine if that is less.
	if nodes := float64(len(r.instances)); used < idleNodeCPUs*nodes+min(minComputeCPUs*nodes, float64(r.busiestInstance().sample.CPUs)/4) {
		return nil
	}
	advice := "Start nodes on another machine."
	if r.Kind == topology.KindEach && r.sinceStart().timePerRecord() < shortRunTime {
		advice = "Try mode: line, which starts no process for each record, or start nodes on another machine."
	}
	return r.blame(api.CauseCPU, advice, "Its machine has no CPU left: its nodes and their programs get %.1f cores.", used)
}

// checkSlowSink attributes the bottleneck to the role's writes if records end at that role. The caller has established
// that the role is slow.
func checkSlowSink(r *roleLoad) *api.Limit {
	if !r.Kind.IsDestination() {
		return nil
	}
	return r.blame(api.CauseSlowSink, "Give it a faster disk, server or program, or more nodes.", "It waits until its writes are durable.")
}

// checkFewHandlers detects a role that is configured with less concurrency than the default.
func checkFewHandlers(r *roleLoad) *api.Limit {
	busiest := r.busiestInstance()
	defaultN := stream.CapacityDefault
	if r.isProgram() {
		defaultN = busiest.sample.CPUs
	}
	if busiest.Handlers >= defaultN {
		return nil
	}
	return r.blame(api.CauseFewHandlers, fmt.Sprintf("Raise %s: the default is %d.", r.concurrencyKey(), defaultN),
		"It has only %s on %s: %s.", api.Plural(busiest.Handlers, "handler"), busiest.nodeID(), r.describeSpeed())
}

// blameProgram is the last resort for a saturated role: its program, endpoint or handler is simply slow.
func blameProgram(r *roleLoad) *api.Limit {
	return r.blame(api.CauseSlowProgram, fmt.Sprintf("Start more nodes, or raise %s.", r.concurrencyKey()),
		"It waits for its %s: %s.", r.workerNoun(), r.describeSpeed())
}

// checkPacketLoss detects network problems on an edge into the role.
func checkPacketLoss(r *roleLoad) *api.Limit {
	const advice = "Check the network between these machines: see weir status network."
	for _, e := range r.in {
		for _, sender := range e.from.instances {
			// Links has a message for each of the node's links that carries no records.
			if problem, ok := find(sender.after.Links, func(text string) bool { return strings.Contains(text, e.From+" -> "+e.To+" ") }); ok {
				return e.blame(api.CauseNetworkLoss, advice, "On %s, %s.", sender.nodeID(), problem)
			}
			if path := sender.networkStats(r); path.Lost >= minSignificant && float64(path.Lost) >= minPacketLoss*float64(path.Sent) {
				return cmp.Or(checkRelay(r), e.blame(api.CauseNetworkLoss, advice, "The network loses %s of the packets of %s.",
					api.Percent(float64(path.Lost)/float64(max(path.Sent, path.Lost))), sender.nodeID()))
			}
		}
	}
	return nil
}

// checkSlowBranch detects a merge or an ordered role whose records are waiting for a few others, which an upstream role
// is still working on.
func checkSlowBranch(r *roleLoad) *api.Limit {
	if r.Assembly == "" || !r.holdsRecords() {
		return nil
	}
	// Find an upstream role that holds records because it is working on them, and not because it is blocked.
	slowRole, ok := find(r.upstream(), func(up *roleLoad) bool { return up.holdsRecords() && up.Busy > up.Blocked })
	if !ok {
		return nil
	}
	return slowRole.blame(api.CauseBranch, "Give it a deadline, so that one slow record cannot hold up the others.",
		"It still works on a few records, and the others wait for those at %s.", r.Name)
}

// checkLinkMemory detects a high-latency link into the role that one of its nodes has too little memory to keep full.
// The ends of the link measure this directly, so it is more certain than inferences from timings and lost packets.
func checkLinkMemory(r *roleLoad) *api.Limit {
	for _, e := range r.in {
		if link := e.lowMemLink; link.Peer != "" && !link.ShortBatches {
			lowNode := e.lowMemSender
			if link.AtPeer { // the receiver is the one that is low on memory
				lowNode = link.Peer
			}
			return e.blame(api.CauseMemory, fmt.Sprintf("Raise --memory of node %s.", lowNode),
				"On the link from %s to %s, a round trip to the sinks takes %s, and %s has too little memory to keep so long a path full.",
				e.lowMemSender, link.Peer, formatDuration(link.RoundTrip), lowNode)
		}
	}
	return nil
}

// checkShortBatches detects a role whose batches are smaller than its settings ask, because their records do not fit into memory.
func checkShortBatches(r *roleLoad) *api.Limit {
	for _, e := range r.in {
		if e.lowMemLink.ShortBatches {
			return e.blame(api.CauseMemory, "Lower lines under batch, or procs, or use a machine with more memory.",
				"Batches are smaller than lines asks for, because their records would take more than half of the memory of node %s.",
				e.lowMemSender)
		}
	}
	return nil
}

// checkSenderMemory detects a node that would send more to the role, but has reached its memory limit for records in
// flight.
func checkSenderMemory(r *roleLoad) *api.Limit {
	for _, e := range r.in {
		if sender, ok := find(e.from.instances, func(inst roleInstance) bool { return inst.blocked() >= minBlocked && inst.after.LacksMemory }); ok {
			return e.from.blame(api.CauseMemory, "Raise --memory of that node.",
				"Node %s has no memory for more records in flight: it buffers %s of %s.",
				sender.nodeID(), api.Size(sender.sample.After.Held), api.Size(sender.sample.After.Memory))
		}
	}
	return nil
}

// checkSlowRecords detects a role that has idle handlers, because the pipeline is waiting for the few slow records that
// the role is working on.
func checkSlowRecords(r *roleLoad) *api.Limit {
	// If an inbound edge has used credit, records are still waiting for a handler, so none is idle.
	if !r.holdsRecords() || r.Busy <= r.Blocked || slices.ContainsFunc(r.in, func(e *edgeLoad) bool { return e.CreditUsed > 0 }) {
		return nil
	}
	return r.blame(api.CauseSlowProgram, "It has idle handlers: if its records are blocks, records: line at the tap gives work to all.",
		"It waits for its %s: %s.", r.workerNoun(), r.describeSpeed())
}

// checkSlowLink detects an edge whose sender is blocked, although the receiving role could accept more.
func checkSlowLink(r *roleLoad) *api.Limit {
	e, ok := find(r.in, func(e *edgeLoad) bool { return e.from.blocked() >= minBlocked })
	if !ok || r.blocked() >= minBlocked {
		return nil
	}
	return cmp.Or(checkRelay(r), checkCPU(r), checkCPU(e.from), e.blame(api.CauseLink,
		"Send blocks of lines, or start more nodes: the limit applies to each link.",
		"Its records are on their way, or wait for their acks: %d are in flight, and a round trip takes %s.",
		e.InflightRecords, formatDuration(e.from.busiestInstance().networkStats(r).RTT)))
}

// checkSlowTap detects a source that is reading as fast as it can, or a whole-input role whose program is running.
func checkSlowTap(r *roleLoad) *api.Limit {
	// In the report of a whole-input role, the field Gathers is its phase, which is WholeRuns while its program is running.
	// Gathered is the size of the input that it has collected.
	if running, ok := find(r.instances, func(inst roleInstance) bool { return inst.after.Gathers == stream.WholeRuns }); ok {
		return r.blame(api.CauseSlowProgram, "With a key, several nodes share that work.",
			"Its program runs over %s of input on %s.", api.Size(running.after.Gathered), running.nodeID())
	}
	if r.busy() < minBusy {
		return nil
	}
	return cmp.Or(checkCPU(r), r.blame(api.CauseSlowTap, "Split its input, and read the parts on several nodes with shared: true.",
		"It cannot read faster: %s.", r.describeSpeed()))
}
