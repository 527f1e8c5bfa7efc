package check

import (
	"maps"
	"math/big"
	"time"

	"weir/topology"
)

// linkRules compares both ends of each life of a link: they must agree on its records, its acks and its credit.
type linkRules struct {
	c     *check
	quiet *quiet
	lives []lifeSeen                // by LifeID
	roles map[receiverKey]*roleSeen // of receivers
}

// lifeSeen is what sender and receiver did in one life of a link.
type lifeSeen struct {
	sent, limit               uint64 // sender: the next link seq, and the first that it may not send
	accepted                  bool
	taken, granted            uint64  // receiver
	done                      big.Int // receiver: a bit for each acked link seq
	early                     *Event  // receiver: an ack of a record that it is just taking, as a merge acks a part that came before
	senderEnded, receiverOver bool
	since, last               time.Duration // when it was accepted, and its last event
}

// receiverKey is a role on a node.
type receiverKey struct {
	node topology.NodeID
	role string
}

// roleSeen is what a role on a node grants over all its links.
type roleSeen struct{ links, unused uint64 }

// CreditMax is the most credit that a role on a node grants. Links that fell silent may keep unused credit, up
// to the same amount again (stream/credit.go).
const CreditMax = 4096

// creditFarMax is the same where a sender is far away, as it is after a fault that delays packets (stream/distance.go).
const creditFarMax = 32 * CreditMax

// DeliveryMax is the longest time that a frame needs from one end to the other without faults.
const DeliveryMax = time.Second

// repeatMax is the same for a frame that was sent before the last fault ended, on a link that is not older than
// this. A connection that starts while packets are lost overestimates its round trip, and repeats a lost
// packet late: of 8,300 connections in 60 seeds, 31 would have waited 1 to 7 s (RFC 9002, 5.3 and 6.2.1).
// The idle timeout is 10 s.
const repeatMax = 10 * time.Second

func newLinkRules(c *check, q *quiet) *linkRules {
	return &linkRules{c: c, quiet: q, roles: make(map[receiverKey]*roleSeen)}
}

func (r *linkRules) see(e *Event) {
	if e.Kind == EventStarted {
		r.forget(e.Node)
	}
	if e.Life == 0 {
		return
	}
	for len(r.lives) <= int(e.Life) {
		r.lives = append(r.lives, lifeSeen{})
	}
	l := &r.lives[e.Life]
	l.last = e.At
	r.judgeEarly(l, e.At)
	switch e.Kind {
	case EventLinkAccept:
		l.accepted, l.granted, l.since = true, e.M, e.At
		role := r.role(e)
		role.links++
		role.unused += e.M
	case EventLinkEnd:
		l.receiverOver = true
		role := r.role(e)
		role.links--
		role.unused -= l.granted - l.taken
	case EventLinkClose:
		l.senderEnded = true
	case EventSent:
		r.sent(e, l)
	case EventLinkOpen, EventGranted:
		r.raise(e, l)
	case EventFreed:
		r.freed(e, l)
	case EventTaken:
		r.taken(e, l)
	case EventDone:
		r.done(e, l)
	}
}

// forget ends the links that a node had before it started again.
func (r *linkRules) forget(id topology.NodeID) {
	for i := 1; i < len(r.lives); i++ { // 0 is no life
		link := r.c.h.Life(LifeID(i)).Link
		r.lives[i].senderEnded = r.lives[i].senderEnded || link.From == id
		r.lives[i].receiverOver = r.lives[i].receiverOver || link.To == id
	}
	maps.DeleteFunc(r.roles, func(k receiverKey, _ *roleSeen) bool { return k.node == id })
}

// role returns the receiving role of an event's link.
func (r *linkRules) role(e *Event) *roleSeen {
	key := receiverKey{e.Node, r.c.h.Life(e.Life).Link.Edge.To}
	if r.roles[key] == nil {
		r.roles[key] = new(roleSeen)
	}
	return r.roles[key]
}

// raise notes a limit that the sender got.
func (r *linkRules) raise(e *Event, l *lifeSeen) {
	switch {
	case e.M < l.limit:
		r.violated("I4", e, "the limit of %s fell from %d to %d", l.limit, e.M)
	case e.M > l.granted:
		r.violated("I4", e, "%s was granted %d records and counts %d", l.granted, e.M)
	}
	l.limit = e.M
}

func (r *linkRules) sent(e *Event, l *lifeSeen) {
	r.c.checks["I4"]++
	switch {
	case e.N != l.sent:
		r.violated("I4", e, "%s sends link seq %d where %d is the next", e.N, l.sent)
	case e.M > l.limit:
		r.violated("I4", e, "%s sends up to link seq %d and may send below %d", e.M-1, l.limit)
	}
	l.sent = e.M
}

func (r *linkRules) taken(e *Event, l *lifeSeen) {
	r.c.checks["I7"]++
	switch {
	case e.N > l.sent:
		r.violated("I4", e, "the receiver of %s has taken %d records, and %d were sent", e.N, l.sent)
	case e.M < l.granted:
		r.violated("I4", e, "the receiver of %s takes its limit back from %d to %d", l.granted, e.M)
	}
	if l.early != nil && e.N >= l.early.M {
		l.early = nil
	}
	role := r.role(e)
	role.unused += e.M - e.N - (l.granted - l.taken)
	l.taken, l.granted = e.N, e.M
	least := min(2*uint64(r.c.x.Capacity[r.c.h.Life(e.Life).Link.Edge.To]), CreditMax)
	switch most := 2*creditFarMax + role.links; {
	case e.N == 0, l.receiverOver: // the link has carried nothing yet, or is closed
	case role.unused < least:
		r.violated("I7", e, "the receiver of %s lets %d records be sent over all its links: it has place for %d", role.unused, least)
	case role.unused > most:
		r.violated("I7", e, "the receiver of %s lets %d records be sent over all its links: %d are the most", role.unused, most)
	}
}

func (r *linkRules) done(e *Event, l *lifeSeen) {
	if e.M > l.taken {
		l.early = e
	}
	for seq := e.N; seq < e.M; seq++ {
		l.done.SetBit(&l.done, int(seq), 1)
	}
}

// judgeEarly checks that a record was taken at the time of its ack.
func (r *linkRules) judgeEarly(l *lifeSeen, now time.Duration) {
	if l.early != nil && now > l.early.At {
		r.violated("I6", l.early, "the receiver of %s acks link seq %d and has taken what is below %d", l.early.M-1, l.taken)
		l.early = nil
	}
}

func (r *linkRules) freed(e *Event, l *lifeSeen) {
	r.c.checks["I6"]++
	for seq := e.N; seq < e.M; seq++ {
		if l.done.Bit(int(seq)) == 0 {
			r.violated("I6", e, "the sender of %s let link seq %d go, which the receiver has not acked (of those up to %d)", seq, e.M-1)
			return
		}
	}
}

// violated puts the link's name in the place of the first %s.
func (r *linkRules) violated(rule string, e *Event, format string, a, b uint64) {
	r.c.violated(rule, e.At, subject{lives: []LifeID{e.Life}}, format, r.c.h.lifeName(e.Life), a, b)
}

// end checks that both ends of a link agree, if there was no fault for a while.
func (r *linkRules) end(at time.Duration) {
	for i := range r.lives {
		l := &r.lives[i]
		r.judgeEarly(l, at+1)
		wait := DeliveryMax
		if over := r.quiet.last; l.last <= over && over-l.since <= repeatMax {
			wait = repeatMax
		}
		if i == 0 || !l.accepted || l.senderEnded || l.receiverOver || at-l.last < wait || !r.quiet.lasts(wait, at) {
			continue
		}
		life := r.c.h.Life(LifeID(i))
		if r.quiet.down[life.Link.From] || r.quiet.down[life.Link.To] {
			continue
		}
		e := &Event{At: at, Life: LifeID(i)}
		switch {
		case l.sent != l.taken:
			r.violated("I7", e, "%s is idle, %d records were sent and %d taken", l.sent, l.taken)
		case l.limit != l.granted:
			r.violated("I7", e, "%s is idle, its receiver grants %d and its sender has heard of %d", l.granted, l.limit)
		}
	}
}
