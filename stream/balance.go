package stream

import (
	"fmt"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/stream/wire"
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

// edgeBalancer is the state that the linkBalancers of an edge have in common.
type edgeBalancer struct {
	began    time.Time       // The present batch of work began then.
	last     time.Time       // Its last work ended then.
	loans    map[uint64]loan // It has the open loans by their IDs.
	lastLoan uint64          // This is the ID of the newest loan.
}

// loan is work that one node does for another, which keeps the record.
type loan struct {
	owner, helper *linkBalancer
	began         time.Time
	bytes         int64 // The budget has admitted so many.
}

// linkBalancer steals work for the node of one link, and gives that node's work to others. It knows the node's speed, offers and loans.
// Records stay in the Sender's window: only Sender.reassign moves them.
type linkBalancer struct {
	link *Sender
	edge *edgeBalancer

	reader   wire.ShareReader // Only the link's ack reader uses it, without the lock.
	frames   []byte           // The writer has yet to send these.
	speed    health.SpeedTracker
	asked    time.Time // It is zero unless a ShareAsk is unanswered.
	offers   uint64    // The node offers these sorts of work.
	offered  time.Time // It last said so then.
	borrowed int       // The node works on so many loans.
	failed   time.Time // It gets no loan until shunFor after this.

	// At the first offer since the node last took a record, it had taken so many, and all nodes had handled so many.
	taken, handled uint64

	thief      *linkBalancer // Its node gets the first of the recalled records. It may be nil.
	thiefWants uint64        // The thief gets at most so many.

	held    bool      // stalled or rests may lie ahead.
	stalled time.Time // After a recall, the node gets no new records until then.
	rests   time.Time // A node that lags gets no new records until then.
}

// tell has the writer send a message.
func (b *linkBalancer) tell(m wire.Share) {
	b.frames = m.Append(b.frames)
	wait.Notify(b.link.wake)
}

// appendDue hands the writer the messages that tell has collected.
func (b *linkBalancer) appendDue(frames []byte) []byte {
	frames = append(frames, b.frames...)
	b.frames = nil
	return frames
}

// receive acts on a SHARE frame of the receiver. It takes the outlet's mu.
func (b *linkBalancer) receive(body []byte) error {
	m, err := b.reader.Read(body)
	if err != nil {
		return fmt.Errorf("share: %w", err)
	}
	e := b.link.e
	e.o.mu.Lock()
	defer e.o.mu.Unlock()
	if e.o.closed || e.keyed != nil || e.lossy != nil {
		return nil
	}
	switch now := time.Now(); m.Kind {
	case wire.ShareBehind:
		b.behind(m, now)
	case wire.ShareIdle:
		b.asked = time.Time{}
		b.findWork(m.Count, now)
	case wire.ShareSpeed:
		b.timed(m, now)
	case wire.ShareReturned:
		return b.returned(m, now)
	case wire.ShareLoan, wire.ShareResult, wire.ShareOver:
		b.relay(m, now)
	}
	return nil
}

// waits reports whether the node should get no new records now.
func (b *linkBalancer) waits(now time.Time) bool {
	b.held = now.Before(b.stalled) || now.Before(b.rests)
	return b.held
}

// able reports whether the node may get the work of another.
func (b *linkBalancer) able(now time.Time) bool {
	return !b.link.draining && !b.link.health.sick() && !b.waits(now)
}

// replaceable reports whether another node may get the work of this one.
func (b *linkBalancer) replaceable(now time.Time) bool {
	return slices.ContainsFunc(b.link.e.senders, func(other *Sender) bool { return other != b.link && other.balancer.able(now) })
}

// spared reports whether a record had better wait for another node that may have it.
func (b *linkBalancer) spared(not excluded) bool {
	now := time.Now()
	if now.Before(b.rests) {
		b.link.o.alarm.set(b.rests, now)
	}
	return b.waits(now) && slices.ContainsFunc(b.link.e.senders, func(other *Sender) bool {
		return other.balancer.able(now) && other.peer != not.node && !not.worse.excludes(other) && !(not.isolated && other.suspects.count > 0)
	})
}

// behind notes an offer, and looks for idle nodes. Busy ones help too if this node is far behind them.
func (b *linkBalancer) behind(m wire.Share, now time.Time) {
	e := b.link.e
	var handled uint64
	for _, n := range e.latency.counts {
		handled += n
	}
	if b.taken != b.link.taken || b.offers&offersQueue == 0 {
		b.taken = b.link.taken
		b.handled = handled
	}
	b.offers = m.Count
	b.offered = now
	lapped := handled-b.handled >= lappedAfter*m.Width*uint64(len(e.senders))
	if b.offers&offersQueue != 0 && (lapped || b.waits(now)) && b.replaceable(now) {
		b.recall(nil, 0)
	}
	for _, other := range e.senders {
		other.balancer.askIdle(now)
		other.balancer.relieve(b, now)
	}
}

// askIdle asks the node to say when it is idle. The question is repeated, since the node may have been paused.
func (b *linkBalancer) askIdle(now time.Time) {
	if now.Sub(b.asked) >= wordEvery && b.able(now) {
		b.asked = now
		b.tell(wire.Share{Kind: wire.ShareAsk})
	}
}

// relieve has the node answer lines of a lagging owner between its own.
func (b *linkBalancer) relieve(owner *linkBalancer, now time.Time) {
	known := b.speed.LatestMean() > 0
	if owner.speed.IsLagging() && known && b.borrowed == 0 && b.able(now) {
		b.borrow(owner, offersLines, now)
	}
}

// findWork finds work for a node with so many free handlers: the longest queue, or else lines, or else work to repeat.
func (b *linkBalancer) findWork(free uint64, now time.Time) {
	if !b.able(now) || b.speed.IsLagging() {
		return
	}
	var longest *linkBalancer
	for _, link := range b.link.e.senders {
		other := &link.balancer
		if now.Sub(other.offered) > 2*wordEvery {
			other.offers = 0
		}
		queued := other != b && other.offers&offersQueue != 0 && link.untaken() > 0
		if queued && (longest == nil || link.untaken() > longest.link.untaken()) {
			longest = other
		}
	}
	s := b.link
	if s.untaken() > 0 { // Work is on its way.
		return
	}
	if longest != nil && s.win.next < s.limit && !s.win.full() {
		longest.recall(b, free)
		return
	}
	free -= min(free, uint64(b.borrowed))
	for _, sort := range [...]uint64{offersLines, offersBegun} {
		for k := range s.e.senders {
			owner := &s.e.senders[(k+int(b.edge.lastLoan%loansMax))%len(s.e.senders)].balancer
			for free > 0 && (owner != b || sort == offersLines) && b.borrow(owner, sort, now) {
				free--
			}
		}
	}
}

// recall asks for the records that no handler has taken. The thief may be nil.
func (b *linkBalancer) recall(thief *linkBalancer, wants uint64) {
	b.offers &^= offersQueue
	b.thief = thief
	b.thiefWants = wants
	b.tell(wire.Share{Kind: wire.ShareRecall})
}

// returned gives recalled records to other nodes.
func (b *linkBalancer) returned(m wire.Share, now time.Time) error {
	s := b.link
	if m.ID > s.sent() || m.Count > s.sent()-m.ID {
		return fmt.Errorf("return of records that were never sent: %w", wire.ErrBad)
	}
	b.stalled = now.Add(stalledMax)
	b.held = true
	var thief *Sender
	if b.thief != nil && slices.Contains(s.e.senders, b.thief.link) && b.thief.able(now) && !s.o.failed {
		thief = b.thief.link
	}
	b.thief = nil
	s.reassign(wire.Range{Lo: m.ID, Hi: m.ID + m.Count}, thief, b.thiefWants)
	return nil
}

// timed notes that a handler of the node has returned, and how fast the node is.
func (b *linkBalancer) timed(m wire.Share, now time.Time) {
	b.stalled = time.Time{}
	if m.Width > 0 {
		if began := now.Add(-m.Mean); began.Sub(b.edge.last) > batchGap {
			b.edge.began = began
		}
		b.edge.last = now
		peers := make([]*health.SpeedTracker, 0, peersMax)
		for _, other := range b.link.e.senders {
			if other != b.link && !other.health.sick() && len(peers) < peersMax {
				peers = append(peers, &other.balancer.speed)
			}
		}
		before := b.speed.Evidence()
		b.speed.AddSample(health.SpeedSample{Mean: m.Mean, Least: m.Least, Bytes: m.Count, Width: m.Width}, peers)
		if evidence := b.speed.Evidence(); evidence != before {
			b.link.health.noteSlow(evidence)
		}
		b.rests = now.Add(b.speed.CoolDown(now.Sub(b.edge.began)))
	}
	if !b.waits(now) {
		b.link.e.resume()
	}
}

// borrow asks an owner for work of one sort for this node, and reports whether it did.
func (b *linkBalancer) borrow(owner *linkBalancer, sort uint64, now time.Time) bool {
	e := b.edge
	if owner.offers&sort == 0 || len(e.loans) == loansMax || b.speed.IsLagging() || now.Sub(b.failed) < shunFor {
		return false
	}
	if e.loans == nil {
		e.loans = make(map[uint64]loan)
	}
	e.lastLoan++
	e.loans[e.lastLoan] = loan{owner: owner, helper: b, began: now}
	b.borrowed++
	owner.tell(wire.Share{Kind: wire.ShareBorrow, ID: e.lastLoan, Count: sort, Mean: b.speed.LatestMean()})
	return true
}

// relay passes a message about a loan to its other party.
func (b *linkBalancer) relay(m wire.Share, now time.Time) {
	l, open := b.edge.loans[m.ID]
	budget, size := b.link.o.cfg.Budget, int64(len(m.Data))
	switch {
	case !open:
		if m.Kind == wire.ShareResult && m.Width > 0 {
			b.tell(wire.Share{Kind: wire.ShareOver, ID: m.ID, Width: m.Width})
		}
		return
	case m.Kind == wire.ShareLoan && budget.admitLoan(size):
		l.bytes += size
		b.edge.loans[m.ID] = l
		l.helper.tell(m)
		return
	case m.Kind == wire.ShareResult && int64(len(l.owner.frames)) <= budget.max/loanShare:
		l.owner.tell(m)
	case m.Kind != wire.ShareOver: // There is no memory for it, so the owner does the work.
		l.owner.tell(wire.Share{Kind: wire.ShareOver, ID: m.ID, Width: m.Width})
		l.helper.failed = now
	case b == l.owner: // It has nothing to lend, or needs the result no more.
		l.helper.tell(m)
		b.offers &= offersQueue
	default:
		l.owner.tell(m)
		b.failed = now.Add(probeShare * now.Sub(l.began))
	}
	budget.lent.Add(-l.bytes)
	delete(b.edge.loans, m.ID)
	l.helper.borrowed--
	wait.Notify(l.helper.link.wake) // It may be drained now.
	l.helper.relieve(l.owner, now)
	l.helper.askIdle(now)
}

// endLoans ends the loans of a link that has ended.
func (b *linkBalancer) endLoans() {
	b.offers = 0
	for id, l := range b.edge.loans {
		if b == l.owner || b == l.helper {
			b.relay(wire.Share{Kind: wire.ShareOver, ID: id, Count: peerLost}, time.Now())
		}
	}
}
