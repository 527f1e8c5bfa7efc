package stream

import (
	"context"
	"slices"
	"time"

	"weir/stream/wire"
	"weir/topology"
)

// nackedMissesMax is how many nacked records sendNacked tries without success before it skips the rest. So an ack stays cheap where
// no link has credit.
const nackedMissesMax = 16

// plainEdge sends each record to the link with the fewest records that no handler has taken yet. While unassigned has records, the
// edge takes no new ones. The outlet's mu guards it.
type plainEdge struct {
	e        *outEdge
	turn     int     // Of equally good links, the first one from this index on is picked.
	reserved *Sender // reserveRoom has found this link for offerRecord.

	unassigned []unassigned // Their link has ended, or they have had none yet.
	nacked     []unassigned // Each goes to another node than the one that nacked it.
	retries    []unassigned // Each moves to nacked when it is due.
}

func (p *plainEdge) emitRecord(ctx context.Context, r wire.Record, from parent) (bool, error) {
	need := wire.RecordBytes(&r)
	for !p.e.closed {
		s, freed := p.best(need), uint64(0)
		if s == nil {
			freed = p.e.o.cfg.Budget.freed()
			s = p.best(need) // memory may have come free in between
		}
		if s != nil {
			s.push(&r, from, need)
			return true, nil
		}
		if err := p.e.wait(ctx, need, freed); err != nil {
			return false, err
		}
	}
	return false, nil
}

func (p *plainEdge) reserveRoom(need int, _ bool) bool {
	p.reserved = p.best(need)
	return p.reserved != nil
}

func (p *plainEdge) offerRecord(r wire.Record, from parent) {
	p.reserved.push(&r, from, wire.RecordBytes(&r))
}

// best returns the best link that can take a record of need bytes now: of this edge, or of all among which a split may choose.
// An edge whose unassigned records wait for a link takes no new ones.
func (p *plainEdge) best(need int) *Sender {
	e, o := p.e, p.e.o
	var best *Sender
	for _, other := range o.edges {
		if other != e && (!o.split() || e.byID || other.closed || other.edge.Port != e.edge.Port) ||
			len(other.plain.unassigned) > 0 || other.kept() > 0 && other.plain.swamped(need) {
			continue
		}
		if s := other.plain.pick(need, excluded{}); s != nil && (best == nil || s.untaken() < best.untaken()) {
			best = s
		}
	}
	return best
}

// swamped reports whether so many records of an edge came back that it gets no new ones. Those that came back are in no window,
// but need a bound as well. New records would also slow down the suspects that an order waits for.
func (p *plainEdge) swamped(need int) bool {
	e := p.e
	switch {
	case e.kept() >= windowRecords || e.quarantine.holdsUpOrder():
		return true
	case e.inflight == 0:
		return !e.o.room(pendingBytes(need))
	}
	// A retry may have got a chunk beyond the memory. New records must not fill that chunk, since they may all come back too.
	return e.inflight > e.parked && !e.o.room(0)
}

// excluded says to which links a record may not go.
type excluded struct {
	node     topology.NodeID // this node, unless it is the only one
	suspects bool            // those that have a suspect
	isolated bool            // those that have an isolated one
	sick     bool            // those of sick nodes
	worse    ranking         // those that have less of a chance than others
}

// pick returns the link with the fewest records not yet taken, among those that can take a record of need bytes. Equal
// links take turns.
func (p *plainEdge) pick(need int, not excluded) *Sender {
	e := p.e
	var best *Sender
	bestAt, others := 0, false
	for k := range e.senders {
		at := (p.turn + k) % len(e.senders)
		s := e.senders[at]
		if not.sick && s.health.sick() || not.worse.excludes(s) || s.balancer.held && s.balancer.spared(not) {
			continue
		}
		others = others || s.peer != not.node && !s.draining
		if s.peer == not.node || not.suspects && s.suspects.count > 0 || not.isolated && s.suspects.isolated ||
			!s.ready(need) || best != nil && !s.emptier(best) {
			continue
		}
		best, bestAt = s, at
	}
	if best == nil && not.node != "" && !others {
		e.o.cfg.Hooks.Sometimes("a nacked record goes back to the only node")
		not.node = ""
		return p.pick(need, not)
	}
	p.turn = bestAt + 1
	return best
}

// emptier reports whether a link has fewer records waiting than another. Jobs seldom wait on a link, so of them the un-acked ones
// decide a tie: the next job goes where the last one has ended.
func (s *Sender) emptier(than *Sender) bool {
	if s.untaken() == than.untaken() && s.o.cfg.Stamp != nil {
		return s.win.records < than.win.records
	}
	return s.untaken() < than.untaken()
}

func (p *plainEdge) sendWaiting() {
	n := 0
	for n < len(p.unassigned) && p.sendOne(&p.unassigned[n]) {
		n++
	}
	p.unassigned = slices.Delete(p.unassigned, 0, n)
	p.sendNacked()
}

// sendNacked gives nacked records and suspects to links. A record that must avoid a node holds up no other.
func (p *plainEdge) sendNacked() {
	e, misses := p.e, 0
	p.nacked = slices.DeleteFunc(p.nacked, func(u unassigned) bool {
		if misses < nackedMissesMax && p.sendOne(&u) {
			return true
		}
		misses++
		return false
	})
	if q := &e.quarantine; q.held() > 0 {
		now := time.Now()
		e.o.alarm.set(q.condemn(now, e.senders), now)
		e.o.alarm.set(q.next(now, e.senders, p.sendOne), now)
	}
}

// sendOne gives a waiting record to a link, and reports false if none can take it.
func (p *plainEdge) sendOne(u *unassigned) bool {
	need := wire.RecordBytes(&u.rec)
	not := excluded{node: u.avoid, isolated: u.suspicion.quarantined()}
	not.suspects = not.isolated && (u.suspicion.level == isolated || withoutSuspect(p.e.senders))
	not.sick = (u.failure != nil || not.isolated) && p.e.health.anyWell()
	if u.failure != nil {
		not.worse = p.e.health.prepareRetry(u)
	}
	s := p.pick(need, not)
	if s == nil {
		p.e.o.cfg.Hooks.Sometimes("a record without a link waits for one")
		return false
	}
	p.e.o.cfg.Hooks.Sometimes("a record goes to another link")
	s.assign(u, need)
	return true
}

// senderEnded keeps the link's records for the other links, and its suspects in quarantine.
func (p *plainEdge) senderEnded(s *Sender, died bool) {
	s.takeBack(died, func(u unassigned) {
		if !p.e.quarantine.keep(&u, p.e.senders) {
			p.unassigned = append(p.unassigned, u)
		}
	})
}

// retryAfter has a record wait for the given time.
func (p *plainEdge) retryAfter(u *unassigned, after time.Duration) {
	now := time.Now()
	u.due = now.Add(after)
	p.retries = append(p.retries, *u)
	p.e.o.alarm.set(u.due, now)
}

// releaseRetries moves the records that are due to nacked, and sets the alarm for the others.
func (p *plainEdge) releaseRetries(now time.Time) {
	p.retries = slices.DeleteFunc(p.retries, func(u unassigned) bool {
		if u.due.After(now) {
			p.e.o.alarm.set(now.Add(max(u.due.Sub(now), ringEvery)), now)
			return false
		}
		p.nacked = append(p.nacked, u)
		return true
	})
}
