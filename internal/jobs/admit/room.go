package admit

import (
	"slices"
	"time"

	"weir/topology"
)

const (
	// unlimited is more than any limit of open jobs.
	unlimited = 1 << 20
	// sinkRecords is how many records a sink counts as starting at once, since they share a write.
	sinkRecords = 256
	// serviceUnknown is the time for a record of a role that has handled none. With less, jobs would pile up behind a quick first step.
	// With more, a slow first step would take long to get busy.
	serviceUnknown = 200 * time.Millisecond
	// passMax is how long a job may wait at a quick role before a slow one. So two quick workers can fill a batch of thousands at once.
	passMax = 50 * time.Millisecond
)

// graph is the roles of a pipeline at one look.
type graph struct {
	roles map[string]*role
	tap   *role
}

// role is a role on all of its nodes.
type role struct {
	topology.Role
	keyed  bool
	inputs []*role
	ports  map[string][]*role

	busy, free, queued, bypassed int
	handled                      uint64
	perSecond                    float64       // that it could handle
	takes                        time.Duration // for one record

	traced bool
	lead   time.Duration // how long a new job takes to get here
	tail   time.Duration // how long the roles after it take; set by roomFrom
	coming int           // records that the roles before it work on
}

// newGraph adds up the loads. Edges for failures and lossy edges hold no job back. perSecond is how fast jobs end.
func newGraph(l Sample, perSecond float64) *graph {
	p := l.Pipeline
	g := &graph{roles: make(map[string]*role), tap: new(role)}
	for _, r := range p.Roles {
		g.roles[r.Name] = &role{Role: r, ports: make(map[string][]*role)}
		if r.Jobs != nil {
			g.tap = g.roles[r.Name]
		}
	}
	for _, e := range p.Graph.Edges {
		if e.Port == topology.PortDead || e.Port == topology.PortErr || p.LossyOf(e) != "" {
			continue
		}
		from, to := g.roles[e.From], g.roles[e.To]
		from.ports[e.Port] = append(from.ports[e.Port], to)
		to.inputs = append(to.inputs, from)
		if _, keyed := p.Key(e); keyed && to.Gather == "" {
			to.keyed = true
		}
	}
	for _, load := range l.Loads { // Their nodes may have another version of the pipeline.
		if r := g.roles[load.Role]; r != nil {
			r.add(load)
		}
		for name, n := range load.Queued {
			if r := g.roles[name]; r != nil {
				r.queued += n
			}
		}
	}
	for _, r := range g.roles {
		r.trace()
		if r.Kind.Ends() { // Its time for a record falls as its writes grow.
			r.perSecond = max(r.perSecond, perSecond)
		}
	}
	return g
}

func (r *role) add(l Load) {
	r.busy += l.Busy
	r.free += l.Free
	r.queued += l.Lined
	r.handled += l.Handled
	r.takes = max(r.takes, l.Service, l.Age)
	service := max(l.Service, time.Microsecond)
	if l.Handled == 0 {
		service = serviceUnknown
	}
	working := l.Busy + min(l.Free, 0)
	perSecond := float64(max(l.Free, 0))/service.Seconds() + float64(working)/max(service, l.Age).Seconds()
	if l.Rate > 0 {
		perSecond = min(perSecond, l.Rate)
	}
	r.perSecond += perSecond
}

// trace works out lead and coming.
func (r *role) trace() {
	if r.traced {
		return
	}
	r.traced = true
	for _, from := range r.inputs {
		from.trace()
		r.lead = max(r.lead, from.lead+from.takes)
		if len(from.ports) == 1 && from.Send != topology.SendSplit { // Otherwise they may all wait for another branch.
			r.coming = max(r.coming, from.coming+from.busy)
		}
	}
}

// room is how many more jobs would wait at most so long for a worker. If it is negative, so many wait longer.
func (g *graph) room(wait time.Duration) int {
	if len(g.tap.ports) == 0 {
		return 0
	}
	return g.tap.roomFrom(wait, make(map[*role]int))
}

// roomFrom is the room of the role and of those after it. Nobody knows which port a job will take, so the one with most room counts.
func (r *role) roomFrom(wait time.Duration, known map[*role]int) int {
	if room, ok := known[r]; ok {
		return room
	}
	known[r] = unlimited
	var ports []int
	for _, targets := range r.ports {
		least, sum := unlimited, 0
		for _, to := range targets {
			room := to.roomFrom(wait, known)
			least = min(least, room)
			sum += room
			if !to.Kind.Ends() {
				r.tail = max(r.tail, to.tail+to.takes)
			}
		}
		if r.Send == topology.SendSplit {
			ports = append(ports, sum)
		} else {
			ports = append(ports, least)
		}
	}
	known[r] = r.ownRoom(wait + min(r.tail/2, passMax))
	if len(ports) > 0 {
		known[r] = min(known[r], slices.Max(ports))
	}
	return known[r]
}

// ownRoom is how many workers of the role will be free when a new job has got there, and has waited.
func (r *role) ownRoom(wait time.Duration) int {
	freed := int(min(r.perSecond*(r.lead+wait).Seconds(), unlimited))
	switch {
	case r.Kind == topology.KindTap:
		return unlimited
	case r.Kind.Ends():
		return sinkRecords + freed - r.queued
	case r.keyed && r.free > 0: // What is queued waits for its key, and the next job may have another.
		return r.free + freed - r.coming
	case r.lead > 0 && r.queued == 0 && r.bypassed > r.busy+r.free: // A filter keeps most jobs from it.
		return r.free + freed - r.coming + r.bypassed
	}
	return r.free + freed - r.queued - r.coming
}
