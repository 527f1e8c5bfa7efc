package admit

import (
	"slices"
	"time"

	"weir/topology"
)

const (
	// unlimited exceeds any real limit on the number of jobs that may be in progress.
	unlimited = 1 << 20
	// sinkBatchRecords is the number of records that a sink is assumed to start concurrently, because they share one write.
	sinkBatchRecords = 256
	// defaultServiceTime is the assumed time per record for a role that has not handled any yet. With a lower value, too many
	// jobs would start, and pile up after a fast first role. With a higher one, too few would start to keep a slow first
	// role busy.
	defaultServiceTime = 200 * time.Millisecond
	// maxUpstreamWait limits the extra time for which a job may queue at a fast role that precedes a slow one. Some queue
	// is useful there: it lets two fast workers fill a downstream batch of thousands of records without delay.
	maxUpstreamWait = 50 * time.Millisecond
)

// loadGraph estimates how many more jobs a pipeline could start without making them queue for a worker. It is built in
// three steps from a Sample, which is a snapshot of the load of each role on each node:
//
//  1. newLoadGraph sums the load of each role over all nodes.
//  2. computeUpstream works out how long a new job takes to reach each role, and how many records will arrive before it.
//  3. downstreamCapacity walks the graph from the tap, and finds the spare capacity of the bottleneck.
type loadGraph struct {
	roles map[string]*roleLoad
	tap   *roleLoad
}

// roleLoad is the load of one role, summed over all its nodes.
type roleLoad struct {
	topology.Role
	hasKeyedInput bool // records with the same key are processed one at a time
	inputs        []*roleLoad
	ports         map[string][]*roleLoad // downstream roles, by output port

	// busy counts the records in handlers, free the idle handlers, and queued the waiting records. bypassed counts the jobs
	// that have finished since the role last started or finished a record. Those jobs evidently did not pass through it.
	busy, free, queued, bypassed int
	handled                      uint64        // records that the role has processed
	throughput                   float64       // records per second that the role could handle
	serviceTime                  time.Duration // time per record

	visited        bool          // computeUpstream has run
	upstreamTime   time.Duration // time for a new job to reach this role
	downstreamTime time.Duration // time spent in downstream roles; set by downstreamCapacity
	incoming       int           // records in upstream handlers that will arrive here
}

// newLoadGraph builds the graph for a sample. It omits lossy edges and the edges for dead letters and stderr, which
// never delay a job. completionRate is the measured number of jobs that finish per second.
func newLoadGraph(sample Sample, completionRate float64) *loadGraph {
	p := sample.Pipeline
	g := &loadGraph{roles: make(map[string]*roleLoad), tap: new(roleLoad)}
	for _, r := range p.Roles {
		g.roles[r.Name] = &roleLoad{Role: r, ports: make(map[string][]*roleLoad)}
		if r.Jobs != nil { // the tap that reads the jobs
			g.tap = g.roles[r.Name]
		}
	}
	for _, e := range p.Graph.Edges {
		// LossyOf returns the edge's drop policy, which is "" unless the edge is lossy.
		if e.Port == topology.PortDead || e.Port == topology.PortErr || p.LossyOf(e) != "" {
			continue
		}
		from, to := g.roles[e.From], g.roles[e.To]
		from.ports[e.Port] = append(from.ports[e.Port], to)
		to.inputs = append(to.inputs, from)
		if _, keyed := p.Key(e); keyed && to.Assembly == "" {
			to.hasKeyedInput = true
		}
	}
	for _, load := range sample.Loads { // The names may be unknown, because a node may be running another version of the pipeline.
		if r := g.roles[load.Role]; r != nil {
			r.addLoad(load)
		}
		for name, n := range load.Queued {
			if r := g.roles[name]; r != nil {
				r.queued += n
			}
		}
	}
	for _, r := range g.roles {
		r.computeUpstream()
		// IsDestination is true of a sink or a whole-input role, which stores records and passes none on. Its time per record
		// falls as its batches grow, so assume that it can at least keep up with the jobs that finish.
		if r.Kind.IsDestination() {
			r.throughput = max(r.throughput, completionRate)
		}
	}
	return g
}

// addLoad adds the role's load on one node.
func (r *roleLoad) addLoad(l Load) {
	r.busy += l.Busy
	r.free += l.Free
	r.queued += l.WaitingForOrder // records that are lined up behind earlier ones, because of a key or an ordering
	r.handled += l.Handled
	// Service is the recent time per record, and Age is how long the handlers have held their current records.
	r.serviceTime = max(r.serviceTime, l.Service, l.Age)
	service := max(l.Service, time.Microsecond)
	if l.Handled == 0 {
		service = defaultServiceTime
	}
	// If Free is -n, then n of the Busy records are only waiting in the input of a program, and are not being worked on.
	working := l.Busy + min(l.Free, 0)
	rate := float64(max(l.Free, 0))/service.Seconds() + float64(working)/max(service, l.Age).Seconds()
	if l.Rate > 0 { // the role has a rate limit
		rate = min(rate, l.Rate)
	}
	r.throughput += rate
}

// computeUpstream sets upstreamTime and incoming, for r and for all roles upstream of it.
func (r *roleLoad) computeUpstream() {
	if r.visited {
		return
	}
	r.visited = true
	for _, from := range r.inputs {
		from.computeUpstream()
		r.upstreamTime = max(r.upstreamTime, from.upstreamTime+from.serviceTime)
		// With several ports, or with each record sent to only one target, the records may all go elsewhere.
		if len(from.ports) == 1 && from.Send != topology.SendSplit {
			r.incoming = max(r.incoming, from.incoming+from.busy)
		}
	}
}

// spareCapacity returns how many more jobs could start without waiting longer than maxWait for a worker. A negative
// result is the number of jobs that already wait longer.
func (g *loadGraph) spareCapacity(maxWait time.Duration) int {
	if len(g.tap.ports) == 0 {
		return 0
	}
	return g.tap.downstreamCapacity(maxWait, make(map[*roleLoad]int))
}

// downstreamCapacity returns the spare capacity of r together with everything downstream of it. If r splits the records
// of a port among the port's targets, their capacities add up. If it copies them to all, the smallest capacity is the
// limit. It is unknown which port a job will take, so the result assumes the port with the most capacity.
func (r *roleLoad) downstreamCapacity(maxWait time.Duration, memo map[*roleLoad]int) int {
	if spare, ok := memo[r]; ok {
		return spare
	}
	memo[r] = unlimited // guards against cycles
	var portCapacities []int
	for _, targets := range r.ports {
		smallest, sum := unlimited, 0
		for _, to := range targets {
			spare := to.downstreamCapacity(maxWait, memo)
			smallest = min(smallest, spare)
			sum += spare
			if !to.Kind.IsDestination() {
				r.downstreamTime = max(r.downstreamTime, to.downstreamTime+to.serviceTime)
			}
		}
		if r.Send == topology.SendSplit {
			portCapacities = append(portCapacities, sum)
		} else {
			portCapacities = append(portCapacities, smallest)
		}
	}
	memo[r] = r.ownCapacity(maxWait + min(r.downstreamTime/2, maxUpstreamWait))
	if len(portCapacities) > 0 {
		memo[r] = min(memo[r], slices.Max(portCapacities))
	}
	return memo[r]
}

// ownCapacity returns the spare capacity of r alone, regardless of downstream roles. That is how many of its workers
// will be free once a new job has reached the role and has waited there for maxWait.
func (r *roleLoad) ownCapacity(maxWait time.Duration) int {
	finishedByThen := int(min(r.throughput*(r.upstreamTime+maxWait).Seconds(), unlimited))
	switch {
	case r.Kind == topology.KindTap:
		return unlimited
	case r.Kind.IsDestination():
		return sinkBatchRecords + finishedByThen - r.queued
	case r.hasKeyedInput && r.free > 0: // queued records wait for their keys, and a new job may have another key
		return r.free + finishedByThen - r.incoming
	// Most jobs never reach this role, for example because an upstream filter drops them. Allow as many extra jobs as have
	// recently bypassed it.
	case r.upstreamTime > 0 && r.queued == 0 && r.bypassed > r.busy+r.free:
		return r.free + finishedByThen - r.incoming + r.bypassed
	}
	return r.free + finishedByThen - r.queued - r.incoming
}
