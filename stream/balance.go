package stream

import (
	"fmt"
	"slices"
	"time"

	"weir/internal/base/health"
	"weir/internal/base/wait"
	"weir/stream/wire"
	"weir/topology"
)

// How a plain edge moves work from nodes that are behind to those that are idle. It acts only on the messages of its receivers
// (share.go), so it needs no timer, and older nodes take no part. The outlet's mu guards all of it.

const (
	// lappedAfter is how many records each handler of the role finishes while one node takes none, before that node's are recalled.
	lappedAfter = 4
	// stalledMax is how long a node whose records were recalled gets no others, unless one of its handlers returns.
	stalledMax = time.Minute
	// batchGap is the pause in an edge's work after which a new batch begins.
	batchGap = time.Second
	// shunFor is how long a node gets no loan after it has failed one, besides probeShare times as long as it had that one.
	shunFor = time.Second
	// loansMax is the most loans of an edge at once.
	loansMax = 64
	// loanShare is the part of a node's memory, as a divisor, that bounds its loans, and the results that wait for one link.
	loanShare = 4
	// peersMax is with how many peers a node's speed is compared.
	peersMax = 15
)

// balancer is the state that the links of an edge have in common.
type balancer struct {
	began, last time.Time // The present batch began, and its last work ended.
	loans       map[uint64]loan
	lastLoan    uint64
}

// loan is work that one node does for another, which keeps the record.
type loan struct {
	owner, helper *Sender
	began         time.Time
	bytes         int64 // The budget has admitted so many.
}

// senderShare is what an edge knows of one node's work.
type senderShare struct {
	reader  wire.ShareReader
	frames  []byte // They are due.
	speed   health.Speed
	asked   time.Time // It is zero unless a ShareAsk is unanswered.
	offers  uint64
	offered time.Time
	helps   int // It works on so many loans.
	failed  time.Time

	// At the first offer since the node last took a record, it had taken so many, and all nodes had handled so many.
	taken, handled uint64

	thief *Sender // It gets the first of the recalled records,
	wants uint64  // up to so many.

	held           bool      // One of these times may lie ahead.
	stalled, rests time.Time // The node gets no new records until then, after a recall or since it lags.
}

// tell has the writer send a message.
func (s *Sender) tell(m wire.Share) {
	s.share.frames = m.Append(s.share.frames)
	wait.Raise(s.wake)
}

// shared reads a SHARE frame of the receiver.
func (s *Sender) shared(body []byte) error {
	m, err := s.share.reader.Read(body)
	if err != nil {
		return fmt.Errorf("share: %w", err)
	}
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	if s.o.closed || s.e.keyed != nil || s.e.lossy != nil {
		return nil
	}
	switch now := time.Now(); m.Kind {
	case wire.ShareBehind:
		s.behind(m, now)
	case wire.ShareIdle:
		s.share.asked = time.Time{}
		s.findWork(m.Count, now)
	case wire.ShareSpeed:
		s.timed(m, now)
	case wire.ShareReturned:
		return s.returned(m, now)
	case wire.ShareLoan, wire.ShareResult, wire.ShareOver:
		s.relay(m, now)
	}
	return nil
}

// waits reports whether the node should get no new records now.
func (sh *senderShare) waits(now time.Time) bool {
	sh.held = now.Before(sh.stalled) || now.Before(sh.rests)
	return sh.held
}

// able reports whether the node may get the work of another.
func (s *Sender) able(now time.Time) bool { return !s.draining && !s.sick() && !s.share.waits(now) }

// replaceable reports whether another node may get the work of this one.
func (s *Sender) replaceable(now time.Time) bool {
	return slices.ContainsFunc(s.e.senders, func(other *Sender) bool { return other != s && other.able(now) })
}

// spared reports whether a record had better wait for another node that may have it.
func (s *Sender) spared(not excluded) bool {
	now := time.Now()
	if now.Before(s.share.rests) {
		s.o.alarm.set(s.share.rests, now)
	}
	return s.share.waits(now) && slices.ContainsFunc(s.e.senders, func(other *Sender) bool {
		return other.able(now) && other.peer != not.node && !not.worse.excludes(other) && !(not.isolated && other.suspects.count > 0)
	})
}

// behind notes an offer, and looks for idle nodes. Busy ones help too if this node is far behind them.
func (s *Sender) behind(m wire.Share, now time.Time) {
	e, sh := s.e, &s.share
	var handled uint64
	for _, n := range e.latency.counts {
		handled += n
	}
	if sh.taken != s.taken || sh.offers&offersQueue == 0 {
		sh.taken = s.taken
		sh.handled = handled
	}
	sh.offers = m.Count
	sh.offered = now
	lapped := handled-sh.handled >= lappedAfter*m.Width*uint64(len(e.senders))
	if sh.offers&offersQueue != 0 && (lapped || sh.waits(now)) && s.replaceable(now) {
		s.recall(nil, 0)
	}
	for _, other := range e.senders {
		other.askIdle(now)
		other.relieve(s, now)
	}
}

// askIdle asks the node to say when it is idle. The question is repeated, since the node may have been paused.
func (s *Sender) askIdle(now time.Time) {
	if now.Sub(s.share.asked) >= wordEvery && s.able(now) {
		s.share.asked = now
		s.tell(wire.Share{Kind: wire.ShareAsk})
	}
}

// relieve has the node answer lines of a lagging owner between its own.
func (s *Sender) relieve(owner *Sender, now time.Time) {
	known := s.share.speed.Latest() > 0
	if owner.share.speed.Lags() && known && s.share.helps == 0 && s.able(now) {
		s.borrow(owner, offersLines, now)
	}
}

// findWork finds work for a node with so many free handlers: the longest queue, or else lines, or else work to repeat.
func (s *Sender) findWork(free uint64, now time.Time) {
	if !s.able(now) || s.share.speed.Lags() {
		return
	}
	var longest *Sender
	for _, other := range s.e.senders {
		if now.Sub(other.share.offered) > 2*wordEvery {
			other.share.offers = 0
		}
		queued := other != s && other.share.offers&offersQueue != 0 && other.untaken() > 0
		if queued && (longest == nil || other.untaken() > longest.untaken()) {
			longest = other
		}
	}
	if s.untaken() > 0 { // Work is on its way.
		return
	}
	if longest != nil && s.win.next < s.limit && !s.win.full() {
		longest.recall(s, free)
		return
	}
	free -= min(free, uint64(s.share.helps))
	for _, sort := range [...]uint64{offersLines, offersBegun} {
		for k := range s.e.senders {
			owner := s.e.senders[(k+int(s.e.balancer.lastLoan%loansMax))%len(s.e.senders)]
			for free > 0 && (owner != s || sort == offersLines) && s.borrow(owner, sort, now) {
				free--
			}
		}
	}
}

// recall asks for the records that no handler has taken. The thief may be nil.
func (s *Sender) recall(thief *Sender, wants uint64) {
	s.share.offers &^= offersQueue
	s.share.thief = thief
	s.share.wants = wants
	s.tell(wire.Share{Kind: wire.ShareRecall})
}

// returned gives recalled records to other nodes. No handler had them, so this counts as no further delivery.
func (s *Sender) returned(m wire.Share, now time.Time) error {
	if m.ID > s.sent() || m.Count > s.sent()-m.ID {
		return fmt.Errorf("return of records that were never sent: %w", wire.ErrBad)
	}
	e, sh := s.e, &s.share
	sh.stalled = now.Add(stalledMax)
	sh.held = true
	if !slices.Contains(e.senders, sh.thief) || !sh.thief.able(now) || s.o.failed {
		sh.wants = 0
	}
	s.watch(EventWithdrawn, m.ID, m.ID+m.Count)
	for seq := max(m.ID, s.win.base); seq < m.ID+m.Count; seq++ {
		en, ok := s.remove(seq)
		if !ok {
			continue
		}
		u := s.o.copyOut(en, seq)
		s.drop(en.c, 1, int(en.bytes))
		e.quarantine.handled(s, en.suspicion)
		u.suspicion = en.suspicion
		u.fresh = !en.again
		e.deliveries--
		if en.again {
			e.redelivered--
		}
		switch need := wire.RecordBytes(&u.rec); {
		case e.quarantine.keep(&u, e.senders):
		case u.failure != nil:
			u.avoid = topology.NodeID(u.failure.node.Name)
			e.plain.nacked = append(e.plain.nacked, u)
		case sh.wants > 0 && sh.thief.ready(need):
			sh.wants--
			sh.thief.assign(&u, need)
		default:
			e.plain.unassigned = append(e.plain.unassigned, u)
		}
	}
	sh.thief = nil
	wait.Raise(s.wake) // It may be drained now.
	e.resume()
	return nil
}

// timed notes that a handler of the node has returned, and how fast the node is.
func (s *Sender) timed(m wire.Share, now time.Time) {
	b, sh := &s.e.balancer, &s.share
	sh.stalled = time.Time{}
	if m.Width > 0 {
		if began := now.Add(-m.Mean); began.Sub(b.last) > batchGap {
			b.began = began
		}
		b.last = now
		peers := make([]*health.Speed, 0, peersMax)
		for _, other := range s.e.senders {
			if other != s && !other.sick() && len(peers) < peersMax {
				peers = append(peers, &other.share.speed)
			}
		}
		before := sh.speed.Evidence()
		sh.speed.Note(health.Sample{Mean: m.Mean, Least: m.Least, Bytes: m.Count, Width: m.Width}, peers)
		if evidence := sh.speed.Evidence(); evidence != before {
			s.noteSlow(evidence)
		}
		sh.rests = now.Add(sh.speed.Rest(now.Sub(b.began)))
	}
	if !sh.waits(now) {
		s.e.resume()
	}
}

// borrow asks an owner for work of one sort for this node, and reports whether it did.
func (s *Sender) borrow(owner *Sender, sort uint64, now time.Time) bool {
	b := &s.e.balancer
	if owner.share.offers&sort == 0 || len(b.loans) == loansMax || s.share.speed.Lags() || now.Sub(s.share.failed) < shunFor {
		return false
	}
	if b.loans == nil {
		b.loans = make(map[uint64]loan)
	}
	b.lastLoan++
	b.loans[b.lastLoan] = loan{owner: owner, helper: s, began: now}
	s.share.helps++
	owner.tell(wire.Share{Kind: wire.ShareBorrow, ID: b.lastLoan, Count: sort, Mean: s.share.speed.Latest()})
	return true
}

// relay passes a message about a loan to its other party.
func (s *Sender) relay(m wire.Share, now time.Time) {
	l, open := s.e.balancer.loans[m.ID]
	budget, size := s.o.cfg.Budget, int64(len(m.Data))
	switch {
	case !open:
		return
	case m.Kind == wire.ShareLoan && budget.admitLoan(size):
		l.bytes += size
		s.e.balancer.loans[m.ID] = l
		l.helper.tell(m)
		return
	case m.Kind == wire.ShareResult && int64(len(l.owner.share.frames)) <= budget.max/loanShare:
		l.owner.tell(m)
	case m.Kind != wire.ShareOver: // There is no memory for it, so the owner does the work.
		l.owner.tell(wire.Share{Kind: wire.ShareOver, ID: m.ID})
		l.helper.share.failed = now
	case s == l.owner: // It has nothing to lend, or needs the result no more.
		l.helper.tell(m)
		s.share.offers &= offersQueue
	default:
		l.owner.tell(m)
		s.share.failed = now.Add(probeShare * now.Sub(l.began))
	}
	budget.lent.Add(-l.bytes)
	delete(s.e.balancer.loans, m.ID)
	l.helper.share.helps--
	wait.Raise(l.helper.wake) // It may be drained now.
	l.helper.relieve(l.owner, now)
	l.helper.askIdle(now)
}

// endLoans ends the loans of a link that has ended.
func (s *Sender) endLoans() {
	s.share.offers = 0
	for id, l := range s.e.balancer.loans {
		if s == l.owner || s == l.helper {
			s.relay(wire.Share{Kind: wire.ShareOver, ID: id}, time.Now())
		}
	}
}
