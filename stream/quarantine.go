package stream

import (
	"fmt"
	"slices"
	"time"

	"weir/stream/wire"
	"weir/topology"
)

// Quarantine: a record may be the reason why a node died. A record that a handler of that node may have had is a
// suspect. Suspects go on a few at a time, beside the ordinary records. A suspect that is handled, with whatever
// result, is an ordinary record again. A suspect that was alone on as many nodes that died as its role has attempts is
// condemned: the next receiver makes it a dead letter and gives it to no handler. DESIGN.md draws the states.

const (
	// suspectPause is how long the next suspect waits for the last one while a link has no suspect, and
	// suspectPauseBusy while each link has one. The first is longer than most of what kills needs, so that a killer is
	// alone when it kills, and it is short where handlers take seconds. Isolated suspects wait only for a free node.
	suspectPause     = 50 * time.Millisecond
	suspectPauseBusy = 200 * time.Millisecond
	// suspectsSingly is how many suspects may wait to go one after the other; of more, an eighth go together. A
	// handler has as many records as its capacity, default: 50. A sink has thousands, and an fsync for each would take
	// seconds: so 4096 suspects take a hundred rounds.
	suspectsSingly = 64
	// takenAckWait is how long a handler loop waits for the TAKEN-ACK of a suspect before it ends the link. Heartbeats
	// end a dead link earlier, except one that is not in the layout any more.
	takenAckWait = 3 * time.Second
	// steadyFor is how long no link of an edge must have come or gone before a node without a link counts as dead: as
	// long as gossip takes to say so.
	steadyFor = 3 * time.Second
	// steadyMax is how long a pending suspect waits for that while some link flaps. Then it is enough that one link has
	// lasted as long, and that none of the dead nodes came back meanwhile.
	steadyMax = 30 * time.Second
)

// suspicion is what is known against a record; nil, for most records: nothing.
type suspicion struct {
	level  suspicionLevel
	deaths []death    // of nodes that had the record as their only suspect, one for each incarnation
	until  time.Time  // of a pending suspect: its links need not be steady any more
	trial  trialState // of a record for a role that gathers, whose level stays exposed
}

type suspicionLevel uint8

const (
	exposed  suspicionLevel = iota // its node died once, before any handler had the record as far as is known
	suspect                        // its node died, and a handler may have had the record
	isolated                       // a suspect whose node died again: it gets a node without another suspect
)

// death is the end of a link to a peer that may have died then.
type death struct {
	peer        topology.NodeID
	incarnation uint64
}

// quarantined reports whether a record is a suspect, isolated or not.
func (x *suspicion) quarantined() bool { return x != nil && x.level >= suspect }

// blame counts the death of a link's peer against the record, once for each incarnation.
func (x *suspicion) blame(s *Sender) {
	if !slices.ContainsFunc(x.deaths, func(old death) bool { return old.incarnation == s.incarnation }) {
		x.deaths = append(x.deaths, death{s.peer, s.incarnation})
	}
}

// recount drops the deaths of nodes that live, since their incarnation is linked. It counts the sure deaths, of nodes
// of which another incarnation is linked, and those of nodes without a link, which may be cut off.
func (x *suspicion) recount(links []*Sender) (sure, maybe uint64) {
	if x == nil {
		return 0, 0
	}
	x.deaths = slices.DeleteFunc(x.deaths, func(d death) bool {
		switch {
		case slices.ContainsFunc(links, func(s *Sender) bool { return s.incarnation == d.incarnation }):
			return true
		case slices.ContainsFunc(links, func(s *Sender) bool { return s.peer == d.peer }):
			sure++
		default:
			maybe++
		}
		return false
	})
	return sure, maybe
}

// quarantine is the suspects of an edge. The outlet's mu guards it.
type quarantine struct {
	waiting  []unassigned // to be sent
	pending  []unassigned // enough nodes may have died of each: these wait until that is known
	sent     int          // on a link, not handled
	last     time.Time    // when the last of these was sent
	changed  time.Time    // when a link of the edge last came or went
	attempts uint64       // how often a record may fail, as the last peer said
	hooks    *Hooks
}

// linkSuspects is the suspects of one link. The outlet's mu guards it. Its numbers are link seqs.
type linkSuspects struct {
	count    int    // sent and not handled
	isolated bool   // the one that is there is to stay alone
	placed   uint64 // behind the last suspect placed on the link
	written  uint64 // behind the last suspect written
	cleared  uint64 // what the peer was told by TAKEN-ACK
}

// held is how many suspects are on no link.
func (q *quarantine) held() int { return len(q.waiting) + len(q.pending) }

// holdsUpOrder reports whether an order ahead waits for the next suspect. Isolated ones are left out: they may wait long for a node.
func (q *quarantine) holdsUpOrder() bool {
	return len(q.waiting) > 0 && q.waiting[0].suspicion.level == suspect && trail(q.waiting[0].rec.Trail).outer()
}

// place notes that a record is the last one on a link.
func (q *quarantine) place(s *Sender, x *suspicion) {
	if !x.quarantined() {
		return
	}
	x.recount(s.e.senders)
	s.suspects.count++
	s.suspects.isolated = x.level == isolated
	s.suspects.placed = s.win.next
	q.sent++
}

// handled notes that a record of a link was handled, or came back.
func (q *quarantine) handled(s *Sender, x *suspicion) {
	if x.quarantined() {
		s.suspects.count--
		s.suspects.isolated = false // if one was, then this one
		q.sent--
	}
}

// endedLink classifies the records of a link that has ended.
type endedLink struct {
	s       *Sender
	died    bool   // the peer may be dead
	sent    uint64 // link seqs below it were written
	single  bool   // there was one suspect, if any
	inDoubt uint64 // how many records may have been taken though the ACK that says so is lost

	begun [topology.Slots]lanes // of a keyed edge: the lanes in which a record that was not handled was met
}

// ended begins to classify the records of a link; died says that its peer may be dead.
func (q *quarantine) ended(s *Sender, died bool) endedLink {
	return endedLink{s: s, died: died, sent: s.sent(), single: s.suspects.count == 1, inDoubt: s.capacity}
}

// classify returns what is known against a record of the link from now on.
func (l *endedLink) classify(sl *entry, seq uint64) *suspicion {
	x := sl.suspicion
	if k := l.s.e.keyed; k != nil && k.key.Gathers() {
		return l.classifyGathered(x, seq)
	}
	if sl.handled {
		return nil
	}
	l.s.e.quarantine.handled(l.s, x)
	if sl.keyed {
		waited := l.begun[sl.slot]&lanesOf(sl.lane) != 0
		if l.begun[sl.slot] |= lanesOf(sl.lane); waited {
			return x // the one before it was with the handler
		}
	}
	switch {
	case !l.died || seq >= l.sent || x.quarantined() && seq >= l.s.suspects.cleared: // no handler had it, or none died
		return x
	case x.quarantined():
		x.level = isolated
		if l.single {
			x.blame(l.s)
		}
		return x
	case sl.keyed && x != nil:
		x.level = isolated
		return x
	case sl.keyed:
		return &suspicion{level: exposed}
	case seq < l.s.taken || x != nil || l.inDoubt > 0:
		l.inDoubt -= min(l.inDoubt, 1)
		return &suspicion{level: suspect}
	}
	return &suspicion{level: exposed}
}

// keep takes a record without a link into quarantine if it is a suspect.
func (q *quarantine) keep(u *unassigned, links []*Sender) bool {
	if !u.suspicion.quarantined() {
		return false
	}
	if sure, maybe := u.suspicion.recount(links); sure+maybe >= q.attempts {
		u.suspicion.until = time.Now().Add(steadyMax)
		q.pending = append(q.pending, *u)
	} else {
		q.waiting = append(q.waiting, *u)
	}
	return true
}

// condemn ends the wait of pending suspects as far as judge does. It returns when to look again.
func (q *quarantine) condemn(now time.Time, links []*Sender) (again time.Time) {
	if len(links) == 0 {
		return again
	}
	q.pending = slices.DeleteFunc(q.pending, func(u unassigned) bool {
		if at := q.judge(&u, now, links); !at.IsZero() {
			again = at
			return false
		}
		q.waiting = append(q.waiting, u)
		return true
	})
	return again
}

// judge condemns a suspect of which enough nodes are known to have died; one of which enough nodes live is to be sent again.
// A node that was cut off is linked again, or another incarnation of it is. A node without a link, while the others have had
// theirs for steadyFor, is dead. Where that is not known yet, judge returns when to look again.
func (q *quarantine) judge(u *unassigned, now time.Time, links []*Sender) (again time.Time) {
	steady := q.changed.Add(steadyFor)
	sure, maybe := u.suspicion.recount(links)
	known := !now.Before(steady) || !now.Before(u.suspicion.until) &&
		slices.ContainsFunc(links, func(s *Sender) bool { return now.Sub(s.since) >= steadyMax })
	switch {
	case sure >= q.attempts || sure+maybe >= q.attempts && known:
		q.hooks.Sometimes("a record is condemned")
		u.rec.Attempt = q.attempts + 1
	case sure+maybe >= q.attempts:
		return steady
	}
	return again
}

// next sends the suspects whose turn it is, as far as send takes them. It returns when it is the turn of others.
func (q *quarantine) next(now time.Time, links []*Sender, send func(*unassigned) bool) (again time.Time) {
	if len(q.waiting) == 0 {
		return again
	}
	level, n, k := q.waiting[0].suspicion.level, 1, 0
	turn := q.last.Add(pauseFor(links))
	switch {
	case level == isolated:
		n = len(q.waiting) // as many as there are nodes for
	case q.sent > 0 && now.Before(turn):
		return turn
	case len(q.waiting) > suspectsSingly:
		n = len(q.waiting) / 8
	}
	for k < n && q.waiting[k].suspicion.level == level && send(&q.waiting[k]) {
		k++
	}
	if k == 0 {
		return again
	}
	q.hooks.Sometimes("a suspect goes through quarantine")
	q.waiting = slices.Delete(q.waiting, 0, k)
	q.last = now
	if len(q.waiting) > 0 {
		again = now.Add(pauseFor(links))
	}
	return again
}

// pauseFor is how long the next suspect waits for the last one.
func pauseFor(links []*Sender) time.Duration {
	if withoutSuspect(links) {
		return suspectPause
	}
	return suspectPauseBusy
}

// withoutSuspect reports whether there is a link without a suspect.
func withoutSuspect(links []*Sender) bool {
	return slices.ContainsFunc(links, func(s *Sender) bool { return s.suspects.count == 0 && !s.draining && !s.health.sick() })
}

// clears reports whether the peer took suspects and does not know yet that the sender knows.
func (l *linkSuspects) clears(taken uint64) bool { return l.cleared < min(taken, l.written) }

// holdsUp reports whether the next batch must wait: the peer reads none before the suspects are taken.
func (l *linkSuspects) holdsUp() bool { return l.cleared < l.written }

// awaitCleared waits until the sender of suspects knows that they were taken, so that a death from here on is known to
// be one with them in hand. It reports false where their link ended before: then they are another node's.
func (in *Inlet) awaitCleared(b *Batch) bool {
	if in.gather != nil {
		time.Sleep(trialNotice)
		return true
	}
	last := b.trees[len(b.trees)-1]
	r := last.slab.owner.(*Receiver)
	late := time.AfterFunc(takenAckWait, func() { r.fail(fmt.Errorf("suspects were not cleared for %v", takenAckWait)) })
	defer late.Stop()
	in.mu.Lock()
	defer in.mu.Unlock()
	for r.cleared <= last.seq && !r.gone && !in.closed {
		in.cleared.Wait()
	}
	if r.cleared > last.seq {
		return true
	}
	in.cfg.Hooks.Sometimes("a link ends before its suspect is cleared")
	b.release()
	in.pool.idle++
	in.retire(b)
	return false
}

// clear notes that the sender knows of all records below a link seq that they were taken.
func (r *Receiver) clear(below uint64) error {
	r.in.mu.Lock()
	defer r.in.mu.Unlock()
	if below > r.taken {
		return fmt.Errorf("taken-ack of records below %d where %d were taken: %w", below, r.taken, wire.ErrBad)
	}
	r.cleared = max(r.cleared, below)
	r.in.cleared.Broadcast()
	return nil
}
