package why

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/node/report"
	"weir/stream"
	"weir/topology"
)

// pipeline is what a pipeline did in the window.
type pipeline struct {
	consensus.Pipeline
	all        []*role               // in the order of the graph
	roles      []*role               // those that can hold the taps up: no lossy edge leads to them
	roster     []topology.Node       // of the cluster
	silent     []topology.Node       // of the roster, without a sample
	processors []consensus.Processor // of the cluster
}

// work is what some handlers did in the window.
type work struct {
	stream.Times
	records   uint64
	perSecond float64
}

// role is a role on all of its nodes.
type role struct {
	topology.Role
	work
	parts   []part
	in, out []*edge
	sick    []api.SickNode
	disk    api.SickDisk // that has its state or its answers; zero: none
	backlog int          // of a tap: jobs that wait for a worker
}

// part is a role on one node.
type part struct {
	work
	node          Sample
	before, after report.Role
}

// edge is an edge with all of its links.
type edge struct {
	api.EdgeLoad
	from, to          *role
	key               string // "" = none
	drops             bool   // in the window
	acked             int64  // records, in the window
	stayed            int64  // records that were in flight all through the window, at least
	retries, suspects int64  // records, at the end of the window
	waitingSlots      int    // whose records wait for their node

	blockedTime time.Duration // in the window, summed over the senders

	cramped     report.Cramped  // a link that lacks memory at the end of the window
	crampedFrom topology.NodeID // its sender
}

// measure works out what a pipeline did.
func measure(of consensus.Pipeline, samples map[topology.NodeID]Sample) *pipeline {
	p, whole, byName := &pipeline{Pipeline: of}, of.Whole(), make(map[string]*role)
	nodes := slices.Sorted(maps.Keys(samples))
	for _, name := range whole.Graph.Roles() {
		r := new(role)
		r.Role, _ = whole.Role(name)
		if r.Jobs != nil && of.Jobs != nil {
			r.backlog = of.Jobs.Backlog.Ready()
		}
		for _, id := range nodes {
			r.addNode(p.Name, samples[id])
		}
		byName[name], p.all = r, append(p.all, r)
	}
	for _, e := range whole.Graph.Edges {
		made := &edge{EdgeLoad: api.EdgeLoad{Pipeline: p.Name, From: e.Source(), To: e.To}, from: byName[e.From], to: byName[e.To]}
		if key, keyed := whole.Key(e); keyed {
			made.key = key.String()
		}
		for _, sender := range made.from.parts {
			made.addSender(sender)
		}
		made.to.in = append(made.to.in, made)
		if whole.LossyOf(e) == "" {
			made.from.out = append(made.from.out, made)
		}
	}
	p.roles = slices.DeleteFunc(slices.Clone(p.all), func(r *role) bool { return whole.BehindLossy(r.Name) })
	return p
}

// addNode adds what a node did of the role, if anything.
func (r *role) addNode(pipeline string, s Sample) {
	same := func(other report.Role) bool { return other.Pipeline == pipeline && other.Role == r.Name }
	after, runs := find(s.After.Roles, same)
	if !runs {
		return
	}
	before, _ := find(s.Before.Roles, same)
	if before.Taken() > after.Taken() || before.Times.Idle > after.Times.Idle { // the role began anew
		before = report.Role{}
	}
	w := work{Times: after.Times.Since(before.Times), records: after.Taken() - before.Taken()}
	w.perSecond = float64(w.records) / s.Took.Seconds()
	r.parts = append(r.parts, part{w, s, before, after})
	r.work = r.work.plus(w)
}

// addSender adds the links that start at one node.
func (e *edge) addSender(p part) {
	same := func(other report.Edge) bool { return other.From == e.From && other.To == e.To }
	before, _ := find(p.before.Edges, same)
	after, _ := find(p.after.Edges, same)
	e.PerSecond += float64(max(int64(after.RecordsTotal-before.RecordsTotal), 0)) / p.node.Took.Seconds()
	e.InflightRecords += after.InflightRecords
	e.CreditUsed += after.CreditUsed
	e.CreditLimit += after.CreditLimit
	e.RedeliveredTotal += after.RedeliveredTotal
	e.DroppedTotal += after.DroppedTotal
	e.drops = e.drops || after.DroppedTotal > before.DroppedTotal
	e.waitingSlots += after.WaitingSlots
	e.blockedTime += max(after.Blocked-before.Blocked, 0)
	e.acked += int64(after.Acked - before.Acked)
	e.stayed += max(before.InflightRecords-int64(after.Acked-before.Acked), 0)
	e.retries += max(before.RetryRecords, after.RetryRecords)
	e.suspects += after.SuspectRecords
	if after.Cramped.Peer != "" {
		e.cramped, e.crampedFrom = after.Cramped, p.id()
	}
}

// ranked returns all roles: the one of that name, and then the busiest.
func (p *pipeline) ranked(first string) []*role {
	rank := func(r *role) float64 {
		if r.Name == first {
			return 2
		}
		return r.busy()
	}
	return slices.SortedStableFunc(slices.Values(p.all), func(a, b *role) int { return cmp.Compare(rank(b), rank(a)) })
}

// where returns some of the roles that can hold the taps up, the busiest first.
func (p *pipeline) where(wanted func(*role) bool) []*role {
	return slices.DeleteFunc(p.ranked(""), func(r *role) bool { return !slices.Contains(p.roles, r) || !wanted(r) })
}

func (w work) plus(o work) work {
	return work{w.Times.Plus(o.Times), w.records + o.records, w.perSecond + o.perSecond}
}

// busy and blocked are shares of the handlers' time, from 0 to 1.
func (w work) busy() float64    { return float64(w.Busy) / float64(max(w.Busy+w.Blocked+w.Idle, 1)) }
func (w work) blocked() float64 { return float64(w.Blocked) / float64(max(w.Busy+w.Blocked+w.Idle, 1)) }

// each is how long a handler worked on a record.
func (w work) each() time.Duration { return w.Busy / time.Duration(max(w.records, 1)) }

// total returns the work of the role since it began on its nodes. A slow role may finish no record in the window.
func (r *role) total() (w work) {
	for _, p := range r.parts {
		w = w.plus(p.total())
	}
	return w
}

// busiest returns the part of the role that works most. The role must have one.
func (r *role) busiest() part {
	return slices.MaxFunc(r.parts, func(a, b part) int { return cmp.Compare(a.busy(), b.busy()) })
}

// others returns the work of all parts but one.
func (r *role) others(but part) (w work) {
	for _, p := range r.parts {
		if p.id() != but.id() {
			w = w.plus(p.work)
		}
	}
	return w
}

// keeps reports whether records wait at the role itself, and not for the roles after it.
func (r *role) keeps() bool {
	return r.excess(func(e *edge) int64 { return e.stayed }) > 0
}

// pressed reports whether the pipeline would be faster if the role were: a role before it is blocked, or records queue for its handlers,
// or jobs do in the backlog, or the input has ended and only its records are left.
func (r *role) pressed() bool {
	reads := func(before *role) bool { return before.Kind == topology.KindTap && before.Handlers > 0 }
	return r.pressure() >= heldUp || r.backlogged() || r.keeps() && (r.holds() > int64(r.Handlers) || !slices.ContainsFunc(r.upstream(), reads))
}

// holds is how many records are at the role itself at the end of the window, if it makes one of each.
func (r *role) holds() int64 {
	return r.excess(func(e *edge) int64 { return e.InflightRecords })
}

// buffered is how many records a sink has handled, and keeps until their object is closed.
func (r *role) buffered() (records int64) {
	for _, p := range r.parts {
		records += int64(p.after.Buffered)
	}
	return records
}

// excess is how much larger a figure is on the edges to the role than on those from it. Records in an open object have left the role.
func (r *role) excess(figure func(*edge) int64) int64 {
	var in, out int64
	for _, e := range r.in {
		in = max(in, figure(e))
	}
	for _, e := range r.out {
		out = max(out, figure(e))
	}
	return in - out - r.buffered()
}

// upstream returns the roles that lead to the role, the nearest first.
func (r *role) upstream() []*role {
	all := []*role{r}
	for i := 0; i < len(all); i++ {
		for _, e := range all[i].in {
			if !slices.Contains(all, e.from) {
				all = append(all, e.from)
			}
		}
	}
	return all[1:]
}

// pressure is the share of its time that the most blocked role before this one is blocked.
func (r *role) pressure() (most float64) {
	for _, before := range r.upstream() {
		most = max(most, before.blocked())
	}
	return most
}

// total returns the work of the role since it began on the node.
func (p part) total() work { return work{Times: p.after.Times, records: p.after.Taken()} }

func (p part) id() topology.NodeID { return p.node.After.ID }

// paths returns what the network did from a node to those of a role in the window, with the longest round trip.
func (p part) paths(to *role) (sum report.Path) {
	for _, receiver := range to.parts {
		before, after := p.node.Before.Paths[receiver.id()], p.node.After.Paths[receiver.id()]
		if after.Sent >= before.Sent && after.Lost >= before.Lost { // else a connection has ended
			sum = report.Path{RTT: max(sum.RTT, after.RTT), Sent: sum.Sent + after.Sent - before.Sent, Lost: sum.Lost + after.Lost - before.Lost}
		}
	}
	return sum
}

func find[T any](all []T, wanted func(T) bool) (found T, ok bool) {
	if i := slices.IndexFunc(all, wanted); i >= 0 {
		return all[i], true
	}
	return found, false
}
