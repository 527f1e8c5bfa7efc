package why

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/topology"
)

// pipelineLoad is the activity of a pipeline during the sampling period of `weir why`. Each node sends a Sample: its
// status reports from the start and the end of the period. This file turns the differences between their counters into
// a graph of roles and edges with rates and utilizations, in which the rest of the package looks for the bottleneck.
type pipelineLoad struct {
	state.Pipeline
	allRoles      []*roleLoad       // in graph order
	blockingRoles []*roleLoad       // the roles whose backpressure can block the taps: those that are not downstream of a lossy edge
	roster        []topology.Node   // all nodes of the cluster
	unresponsive  []topology.Node   // the nodes in the roster that sent no sample
	processors    []state.Processor // the HTTP workers that are registered with the cluster
	readsFiles    bool              // the pipeline's lines are files
}

// workStats is the work that a set of handlers did during the period.
type workStats struct {
	datapath.Times // their total busy, blocked and idle time
	records        uint64
	perSecond      float64
	linesPerSecond float64 // as the nodes report it, over a period of their own
}

// roleLoad is the activity of a role, summed over its nodes.
type roleLoad struct {
	topology.Role
	workStats
	instances  []roleInstance // one per node that runs the role
	in, out    []*edgeLoad    // out omits lossy edges, which apply no backpressure
	unhealthy  []api.SickNode
	disk       api.SickDisk // an unhealthy disk that stores the role's state or cached responses; zero if none
	readsFiles bool         // the pipeline's lines are files
	backlog    int          // for a tap, the number of jobs that are waiting for a worker
}

// roleInstance is the activity of a role on one node.
type roleInstance struct {
	workStats
	sample        Sample
	before, after report.Role // the role's reports at the start and the end of the period
}

// edgeLoad is the activity of an edge, summed over its links.
type edgeLoad struct {
	api.EdgeLoad
	from, to           *roleLoad
	key                string // empty if the edge has no key
	dropped            bool   // the edge is lossy and dropped records during the period
	acked              int64  // records acked during the period
	inFlightThroughout int64  // lower bound on the records that were in flight for the entire period
	retries, suspects  int64  // records awaiting a retry, and in quarantine, at the end of the period
	waitingSlots       int    // key slots whose records are waiting for their node

	blockedTime time.Duration // time that emitters waited for the edge during the period, summed over the senders

	lowMemLink   report.MemoryLimited // a link that is limited by memory at the end of the period
	lowMemSender topology.NodeID      // the sender on that link
}

// measureLoad computes the load of a pipeline from the nodes' samples.
func measureLoad(def state.Pipeline, samples map[topology.NodeID]Sample) *pipelineLoad {
	// full includes the removed roles and edges that are still draining.
	p, full, byName := &pipelineLoad{Pipeline: def}, def.WithDraining(), make(map[string]*roleLoad)
	p.readsFiles = report.ReadsOnlyFiles(def.Pipeline)
	nodes := slices.Sorted(maps.Keys(samples))
	for _, name := range full.Graph.Roles() {
		r := &roleLoad{readsFiles: p.readsFiles}
		r.Role, _ = full.Role(name)
		if r.Jobs != nil && def.Jobs != nil {
			r.backlog = def.Jobs.Backlog.Ready() // the jobs that are due and only need a worker
		}
		for _, id := range nodes {
			r.addNode(p.Name, samples[id])
		}
		byName[name], p.allRoles = r, append(p.allRoles, r)
	}
	for _, e := range full.Graph.Edges {
		load := &edgeLoad{EdgeLoad: api.EdgeLoad{Pipeline: p.Name, From: e.Source(), To: e.To}, from: byName[e.From], to: byName[e.To]}
		if key, keyed := full.Key(e); keyed {
			load.key = key.String()
		}
		for _, sender := range load.from.instances {
			load.addSender(sender)
		}
		load.to.in = append(load.to.in, load)
		if full.LossyOf(e) == "" { // not a lossy edge
			load.from.out = append(load.from.out, load)
		}
	}
	p.blockingRoles = slices.DeleteFunc(slices.Clone(p.allRoles), func(r *roleLoad) bool { return full.AfterLossy(r.Name) })
	return p
}

// addNode adds the role's activity on the sampled node, if the role runs there.
func (r *roleLoad) addNode(pipeline string, s Sample) {
	same := func(other report.Role) bool { return other.Pipeline == pipeline && other.Role == r.Name }
	after, isRunning := find(s.After.Roles, same)
	if !isRunning {
		return
	}
	before, _ := find(s.Before.Roles, same)
	// Taken counts the records that the role has read or handled. If a counter went down, the role has restarted.
	if before.Taken() > after.Taken() || before.Times.Idle > after.Times.Idle {
		before = report.Role{}
	}
	w := workStats{Times: after.Times.Since(before.Times), records: after.Taken() - before.Taken()}
	w.perSecond, w.linesPerSecond = float64(w.records)/s.Took.Seconds(), after.LinesPerSecond
	r.instances = append(r.instances, roleInstance{w, s, before, after})
	r.workStats = r.workStats.plus(w)
}

// addSender adds the activity of the edge's links from one sending node.
func (e *edgeLoad) addSender(inst roleInstance) {
	same := func(other report.Edge) bool { return other.From == e.From && other.To == e.To }
	before, _ := find(inst.before.Edges, same)
	after, _ := find(inst.after.Edges, same)
	e.PerSecond += float64(max(int64(after.RecordsTotal-before.RecordsTotal), 0)) / inst.sample.Took.Seconds()
	e.InflightRecords += after.InflightRecords
	e.CreditUsed += after.CreditUsed
	e.CreditLimit += after.CreditLimit
	e.RedeliveredTotal += after.RedeliveredTotal
	e.DroppedTotal += after.DroppedTotal
	e.dropped = e.dropped || after.DroppedTotal > before.DroppedTotal
	e.waitingSlots += after.WaitingSlots
	e.blockedTime += max(after.Blocked-before.Blocked, 0)
	e.acked += int64(after.Acked - before.Acked)
	// Of the records in flight at the start, at most as many have left as were acked since.
	e.inFlightThroughout += max(before.InflightRecords-int64(after.Acked-before.Acked), 0)
	e.retries += max(before.RetryRecords, after.RetryRecords)
	e.suspects += after.SuspectRecords
	if after.MemoryLimited.Peer != "" {
		e.lowMemLink, e.lowMemSender = after.MemoryLimited, inst.nodeID()
	}
}

// rankedRoles returns all roles, with the one named firstName at the front, and the others from the busiest down.
func (p *pipelineLoad) rankedRoles(firstName string) []*roleLoad {
	rank := func(r *roleLoad) float64 {
		if r.Name == firstName {
			return 2 // above any busy fraction
		}
		return r.busy()
	}
	return slices.SortedStableFunc(slices.Values(p.allRoles), func(a, b *roleLoad) int { return cmp.Compare(rank(b), rank(a)) })
}

// rolesWhere returns the roles that can block the taps and that match wanted, busiest first.
func (p *pipelineLoad) rolesWhere(wanted func(*roleLoad) bool) []*roleLoad {
	return slices.DeleteFunc(p.rankedRoles(""), func(r *roleLoad) bool { return !slices.Contains(p.blockingRoles, r) || !wanted(r) })
}

func (w workStats) plus(o workStats) workStats {
	return workStats{w.Times.Plus(o.Times), w.records + o.records, w.perSecond + o.perSecond, w.linesPerSecond + o.linesPerSecond}
}

// busy and blocked return fractions of the handlers' time, from 0 to 1.
func (w workStats) busy() float64 { return float64(w.Busy) / float64(max(w.Busy+w.Blocked+w.Idle, 1)) }
func (w workStats) blocked() float64 {
	return float64(w.Blocked) / float64(max(w.Busy+w.Blocked+w.Idle, 1))
}

// timePerRecord returns the average time that a handler spent on a record.
func (w workStats) timePerRecord() time.Duration { return w.Busy / time.Duration(max(w.records, 1)) }

// sinceStart returns the role's work since it started on its nodes. It is useful for a role that takes so long per
// record that it may finish none during the period.
func (r *roleLoad) sinceStart() (w workStats) {
	for _, inst := range r.instances {
		w = w.plus(inst.sinceStart())
	}
	return w
}

// busiestInstance returns the instance with the highest utilization. The role must have at least one instance.
func (r *roleLoad) busiestInstance() roleInstance {
	return slices.MaxFunc(r.instances, func(a, b roleInstance) int { return cmp.Compare(a.busy(), b.busy()) })
}

// workExcept returns the combined work of all instances other than skip.
func (r *roleLoad) workExcept(skip roleInstance) (w workStats) {
	for _, inst := range r.instances {
		if inst.nodeID() != skip.nodeID() {
			w = w.plus(inst.workStats)
		}
	}
	return w
}

// holdsRecords reports whether some records spent the entire period at this role itself, as opposed to waiting for
// downstream roles.
func (r *roleLoad) holdsRecords() bool {
	return r.inMinusOut(func(e *edgeLoad) int64 { return e.inFlightThroughout }) > 0
}

// isUnderPressure reports whether speeding up this role would speed up the pipeline. That is the case if an upstream
// role is blocked, if jobs are waiting in the backlog, if the role holds more records than it has handlers, or if the
// input has ended and the role holds the last records.
func (r *roleLoad) isUnderPressure() bool {
	// A tap that has no handlers running has finished reading.
	isReadingTap := func(up *roleLoad) bool { return up.Kind == topology.KindTap && up.Handlers > 0 }
	return r.upstreamBlocked() >= minBlocked || r.hasJobBacklog() ||
		r.holdsRecords() && (r.heldRecords() > int64(r.Handlers) || !slices.ContainsFunc(r.upstream(), isReadingTap))
}

// heldRecords estimates how many records are at the role itself at the end of the period. It assumes that the role
// emits one record for each that it receives.
func (r *roleLoad) heldRecords() int64 {
	return r.inMinusOut(func(e *edgeLoad) int64 { return e.InflightRecords })
}

// bufferedRecords returns how many records a sink has handled, but cannot ack until the file or object that contains
// them is complete.
func (r *roleLoad) bufferedRecords() (records int64) {
	for _, inst := range r.instances {
		records += int64(inst.after.Buffered)
	}
	return records
}

// inMinusOut returns how many records the role itself holds, among those that metric counts on an edge. A record stays
// in flight on the incoming edge until all its outputs are acked. The role thus holds the difference between the highest
// count on its incoming edges and the highest on its outgoing edges. Records that a sink has buffered in an unfinished
// file or object do not count as held.
func (r *roleLoad) inMinusOut(metric func(*edgeLoad) int64) int64 {
	var in, out int64
	for _, e := range r.in {
		in = max(in, metric(e))
	}
	for _, e := range r.out {
		out = max(out, metric(e))
	}
	return in - out - r.bufferedRecords()
}

// upstream returns all roles from which records can reach this one, nearest first.
func (r *roleLoad) upstream() []*roleLoad {
	all := []*roleLoad{r}
	for i := 0; i < len(all); i++ {
		for _, e := range all[i].in {
			if !slices.Contains(all, e.from) {
				all = append(all, e.from)
			}
		}
	}
	return all[1:]
}

// upstreamBlocked returns the largest fraction of its time that any upstream role was blocked.
func (r *roleLoad) upstreamBlocked() (highest float64) {
	for _, up := range r.upstream() {
		highest = max(highest, up.blocked())
	}
	return highest
}

// sinceStart returns the role's work since it started on this node.
func (inst roleInstance) sinceStart() workStats {
	return workStats{Times: inst.after.Times, records: inst.after.Taken()}
}

func (inst roleInstance) nodeID() topology.NodeID { return inst.sample.After.ID }

// networkStats sums the packets that the instance's node sent and lost during the period on its connections to the nodes
// of the role to. The result's RTT is the longest round-trip time among them.
func (inst roleInstance) networkStats(to *roleLoad) (sum report.Path) {
	for _, receiver := range to.instances {
		before, after := inst.sample.Before.Paths[receiver.nodeID()], inst.sample.After.Paths[receiver.nodeID()]
		if after.Sent >= before.Sent && after.Lost >= before.Lost { // otherwise a connection was closed, which reset the counters
			sum = report.Path{RTT: max(sum.RTT, after.RTT), Sent: sum.Sent + after.Sent - before.Sent, Lost: sum.Lost + after.Lost - before.Lost}
		}
	}
	return sum
}

// find returns the first element that matches wanted.
func find[T any](all []T, wanted func(T) bool) (found T, ok bool) {
	if i := slices.IndexFunc(all, wanted); i >= 0 {
		return all[i], true
	}
	return found, false
}
