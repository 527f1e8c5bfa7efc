package check

import (
	"maps"
	"slices"
	"time"

	"weir/topology"
)

const (
	// deathMax is how long a link may outlive its receiver. Heartbeats notice a death within 1.2 s. The rest is
	// for a network that loses packets.
	deathMax = 3 * time.Second
	// youngMax is the longest time until a link's first heartbeat is answered. A handshake may take so long
	// (handshakeMax in stream/mux), and a death is noticed only after it.
	youngMax = 3 * time.Second
)

// deathRules checks that links to a dead or frozen node end soon, so that their records go to other nodes. A node without records
// sends no heartbeats, so for an empty link the time begins with its next record.
type deathRules struct {
	c      *check
	open   map[topology.NodeID]map[LifeID]time.Duration // by receiver: when each link was opened
	down   map[topology.NodeID]bool                     // dead or frozen
	fell   map[topology.NodeID]time.Duration            // when each last died or froze
	loads  map[LifeID]*load
	deaths []death // to be checked, in order, for older links
	young  []death // the same for links that were young at the death
}

type death struct {
	node topology.NodeID
	at   time.Duration
	life LifeID // the only link to check; 0: all
}

// load is the records on a link that are not acked.
type load struct {
	seqs  map[uint64]bool
	since time.Duration // when the link was last empty
}

func newDeathRules(c *check) *deathRules {
	return &deathRules{
		c: c, open: make(map[topology.NodeID]map[LifeID]time.Duration), down: make(map[topology.NodeID]bool),
		fell: make(map[topology.NodeID]time.Duration), loads: make(map[LifeID]*load),
	}
}

func (r *deathRules) see(e *Event) {
	r.judgeAll(e.At)
	switch e.Kind {
	case EventKilled, EventFrozen:
		r.c.checks["F3"]++
		r.down[e.Node] = true
		r.fell[e.Node] = e.At
		r.expect(death{node: e.Node, at: e.At})
	case EventThawed: // its links go on
		delete(r.fell, e.Node)
		delete(r.down, e.Node)
		its := func(d death) bool { return d.node == e.Node }
		r.deaths, r.young = slices.DeleteFunc(r.deaths, its), slices.DeleteFunc(r.young, its)
	case EventStarted: // the links of its last run ended without an event
		delete(r.down, e.Node)
		for _, lives := range r.open {
			maps.DeleteFunc(lives, func(id LifeID, _ time.Duration) bool { return r.c.h.Life(id).Link.From == e.Node })
		}
	case EventLinkOpen:
		to := r.c.h.Life(e.Life).Link.To
		if r.open[to] == nil {
			r.open[to] = make(map[LifeID]time.Duration)
		}
		r.open[to][e.Life], r.loads[e.Life] = e.At, &load{seqs: make(map[uint64]bool)}
	case EventSent:
		r.sent(e)
	case EventFreed, EventWithdrawn:
		if l := r.loads[e.Life]; l != nil {
			maps.DeleteFunc(l.seqs, func(seq uint64, _ bool) bool { return e.N <= seq && seq < e.M })
		}
	case EventLinkClose:
		delete(r.open[r.c.h.Life(e.Life).Link.To], e.Life)
		delete(r.loads, e.Life)
	}
}

func (r *deathRules) expect(d death) { r.deaths, r.young = append(r.deaths, d), append(r.young, d) }

// sent notes records on a link. If the link was empty and has outlived its receiver, its time begins.
func (r *deathRules) sent(e *Event) {
	l, to := r.loads[e.Life], r.c.h.Life(e.Life).Link.To
	if l == nil {
		return
	}
	if len(l.seqs) == 0 {
		l.since = e.At
		if fell, ok := r.fell[to]; ok && r.open[to][e.Life] <= fell {
			r.expect(death{to, e.At, e.Life})
		}
	}
	for seq := e.N; seq < e.M; seq++ {
		l.seqs[seq] = true
	}
}

// judgeAll checks the deaths that are long enough ago.
func (r *deathRules) judgeAll(now time.Duration) {
	for len(r.deaths) > 0 && now > r.deaths[0].at+deathMax {
		r.judge(r.deaths[0], deathMax, func(age time.Duration) bool { return age >= youngMax })
		r.deaths = r.deaths[1:]
	}
	for len(r.young) > 0 && now > r.young[0].at+youngMax+deathMax {
		r.judge(r.young[0], youngMax+deathMax, func(age time.Duration) bool { return age >= 0 && age < youngMax })
		r.young = r.young[1:]
	}
}

// judge checks that the links to a dead node have ended. It takes only links whose age at the death fits.
func (r *deathRules) judge(d death, after time.Duration, such func(age time.Duration) bool) {
	for id, opened := range r.open[d.node] {
		from := r.c.h.Life(id).Link.From
		if r.down[from] || !such(d.at-opened) || d.life != 0 && d.life != id {
			continue
		}
		if l := r.loads[id]; len(l.seqs) == 0 || l.since > d.at {
			continue
		}
		r.c.violated("F3", d.at+after, subject{lives: []LifeID{id}, from: d.at},
			"%s is still there %v after its receiver fell silent", r.c.h.lifeName(id), after)
	}
}

func (r *deathRules) end(at time.Duration) { r.judgeAll(at) }
