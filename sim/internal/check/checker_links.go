package check

import (
	"maps"
	"math/big"
	"time"

	"weir/topology"
)

// linkChecker checks flow control by comparing what the sender and the receiver of a link report. It checks three
// properties, each with a code that appears in its violations:
//
//   - "I4": The sender numbers its records without gaps, and stays within the credit that it was granted.
//   - "I6": The sender keeps each record until the receiver has acked it.
//   - "I7": No credit is lost, and a receiver grants neither too little nor too much.
//
// Sequence numbers and credit start afresh with each incarnation of a link, which the history calls a Life and
// identifies by a LifeID. Credit is expressed as a limit: the first sequence number that the sender may not send yet.
//
// An Event has two generic operands, N and M. In an event about credit, M is the limit, and N is the number of records
// dequeued. In an event about sends or acks, [N, M) is a range of sequence numbers.
type linkChecker struct {
	run         *checkedRun
	faults      *faultTracker
	links       []linkState                 // indexed by LifeID
	roleCredits map[receiverKey]*roleCredit // of the receiving roles
}

// linkState is what the sender and the receiver have reported about one link incarnation.
type linkState struct {
	// sent is the sender's next sequence number, and senderLimit is the credit limit that the sender knows of.
	sent, senderLimit uint64
	accepted          bool // the receiver has accepted the link
	// dequeued is the number of records that the receiver has passed to handlers, and granted is the credit limit that
	// it has granted.
	dequeued, granted uint64
	// acked has a bit for each sequence number that the receiver has acked.
	acked big.Int
	// earlyAck is an ack for a record that the receiver has not yet reported as dequeued. That is legal if the report
	// follows at the same instant of virtual time. For example, a merge acks a duplicate as soon as it arrives.
	earlyAck                   *Event
	senderEnded, receiverEnded bool
	acceptedAt, lastEventAt    time.Duration
}

// receiverKey identifies a role on a node.
type receiverKey struct {
	node topology.NodeID
	role string
}

// roleCredit counts the open incoming links of a role on a node, and the unused credit on all of them together.
type roleCredit struct{ links, unused uint64 }

// CreditMax is the maximum credit, in records, that a role on a node grants to its active links. Credit is never revoked,
// so links whose senders have gone silent may hold up to the same amount in addition.
const CreditMax = 4096

// maxHighLatencyCredit replaces CreditMax when a sender has a long round-trip time, as it does after a fault that delays
// packets.
const maxHighLatencyCredit = 32 * CreditMax

// guaranteedLinkCredit is the credit that a link may get even if other links hold the maximum.
const guaranteedLinkCredit = 64

// DeliveryMax is the longest time that a frame may take from one end of a link to the other when there are no faults.
const DeliveryMax = time.Second

// maxRetransmitDelay replaces DeliveryMax where QUIC may retransmit late. A connection that starts during packet loss
// overestimates its round-trip time (RFC 9002, 5.3 and 6.2.1). Of 8,300 connections in 60 seeds, 31 would have waited
// 1 to 7 s to retransmit. The constant equals QUIC's idle timeout, after which the connection would be closed.
const maxRetransmitDelay = 10 * time.Second

// maxLinkSilence is how long a sender may wait on a link that carries nothing: its timeout of 2.5 s, and two checks.
const maxLinkSilence = 3500 * time.Millisecond

func newLinkChecker(run *checkedRun, faults *faultTracker) *linkChecker {
	return &linkChecker{run: run, faults: faults, roleCredits: make(map[receiverKey]*roleCredit)}
}

func (c *linkChecker) observe(e *Event) {
	if e.Kind == EventStarted {
		c.endLinksOf(e.Node)
	}
	if e.Life == 0 { // the event is not about a link
		return
	}
	for len(c.links) <= int(e.Life) {
		c.links = append(c.links, linkState{})
	}
	l := &c.links[e.Life]
	l.lastEventAt = e.At
	c.checkEarlyAck(l, e.At)
	switch e.Kind {
	case EventLinkAccept: // at the receiver
		l.accepted, l.granted, l.acceptedAt = true, e.M, e.At
		role := c.creditOf(e)
		role.links++
		role.unused += e.M
	case EventLinkEnd: // at the receiver
		l.receiverEnded = true
		role := c.creditOf(e)
		role.links--
		role.unused -= l.granted - l.dequeued
	case EventLinkClose: // at the sender
		l.senderEnded = true
	case EventSent:
		c.checkSent(e, l)
	case EventLinkOpen, EventGranted:
		c.checkGrant(e, l)
	case EventFreed: // the sender has released acked records
		c.checkReleased(e, l)
	case EventTaken: // the receiver has dequeued records
		c.checkDequeued(e, l)
	case EventDone: // the receiver has acked records
		c.trackAck(e, l)
	}
}

// endLinksOf marks a restarted node's end of all its earlier links as closed, and discards the credit it had granted.
func (c *linkChecker) endLinksOf(id topology.NodeID) {
	for i := 1; i < len(c.links); i++ { // 0 is not a valid LifeID
		link := c.run.history.Life(LifeID(i)).Link
		c.links[i].senderEnded = c.links[i].senderEnded || link.From == id
		c.links[i].receiverEnded = c.links[i].receiverEnded || link.To == id
	}
	maps.DeleteFunc(c.roleCredits, func(k receiverKey, _ *roleCredit) bool { return k.node == id })
}

// creditOf returns the credit of the role that receives on the link of e.
func (c *linkChecker) creditOf(e *Event) *roleCredit {
	key := receiverKey{e.Node, c.run.history.Life(e.Life).Link.Edge.To}
	if c.roleCredits[key] == nil {
		c.roleCredits[key] = new(roleCredit)
	}
	return c.roleCredits[key]
}

// checkGrant checks a credit limit that has reached the sender. It must not fall, or exceed what the receiver granted.
func (c *linkChecker) checkGrant(e *Event, l *linkState) {
	switch {
	case e.M < l.senderLimit:
		c.report("I4", e, "the limit of %s fell from %d to %d", l.senderLimit, e.M)
	case e.M > l.granted:
		c.report("I4", e, "%s was granted %d records and counts %d", l.granted, e.M)
	}
	l.senderLimit = e.M
}

// checkSent checks that newly sent records continue the sequence and stay within the credit limit.
func (c *linkChecker) checkSent(e *Event, l *linkState) {
	c.run.checkCounts["I4"]++
	switch {
	case e.N != l.sent:
		c.report("I4", e, "%s sends link seq %d where %d is the next", e.N, l.sent)
	case e.M > l.senderLimit:
		c.report("I4", e, "%s sends up to link seq %d and may send below %d", e.M-1, l.senderLimit)
	}
	l.sent = e.M
}

// checkDequeued checks the receiver's report of dequeued records and of its new credit limit. The unused credit of the
// receiving role must be enough to keep its handlers busy, and must stay below the maximum.
func (c *linkChecker) checkDequeued(e *Event, l *linkState) {
	c.run.checkCounts["I7"]++
	switch {
	case e.N > l.sent:
		c.report("I4", e, "the receiver of %s has taken %d records, and %d were sent", e.N, l.sent)
	case e.M < l.granted:
		c.report("I4", e, "the receiver of %s takes its limit back from %d to %d", l.granted, e.M)
	}
	if l.earlyAck != nil && e.N >= l.earlyAck.M {
		l.earlyAck = nil
	}
	role := c.creditOf(e)
	role.unused += e.M - e.N - (l.granted - l.dequeued)
	exceedsGuarantee := e.M > l.granted && e.M-e.N > guaranteedLinkCredit
	l.dequeued, l.granted = e.N, e.M
	// The minimum is twice the number of records that the role's handlers can process concurrently.
	minCredit := min(2*uint64(c.run.expect.Capacity[c.run.history.Life(e.Life).Link.Edge.To]), CreditMax)
	// The maximum is doubled to allow for the credit of silent links, and each link may have one more record.
	maxCredit := 2*CreditMax + role.links
	if c.faults.hadFault {
		maxCredit = 2*maxHighLatencyCredit + role.links
	}
	switch {
	case e.N == 0, l.receiverEnded: // the link has carried nothing yet, or is closed
	case role.unused < minCredit:
		c.report("I7", e, "the receiver of %s lets %d records be sent over all its links: it has place for %d", role.unused, minCredit)
	case role.unused > maxCredit && exceedsGuarantee:
		c.report("I7", e, "the receiver of %s lets %d records be sent over all its links: %d are the most", role.unused, maxCredit)
	}
}

// trackAck records the sequence numbers that the receiver has acked.
func (c *linkChecker) trackAck(e *Event, l *linkState) {
	if e.M > l.dequeued {
		l.earlyAck = e
	}
	for seq := e.N; seq < e.M; seq++ {
		l.acked.SetBit(&l.acked, int(seq), 1)
	}
}

// checkEarlyAck reports an acked record that was not dequeued by the end of the instant of its ack.
func (c *linkChecker) checkEarlyAck(l *linkState, now time.Duration) {
	if l.earlyAck != nil && now > l.earlyAck.At {
		c.report("I6", l.earlyAck, "the receiver of %s acks link seq %d and has taken what is below %d", l.earlyAck.M-1, l.dequeued)
		l.earlyAck = nil
	}
}

// checkReleased checks that the sender releases only records that the receiver has acked.
func (c *linkChecker) checkReleased(e *Event, l *linkState) {
	c.run.checkCounts["I6"]++
	for seq := e.N; seq < e.M; seq++ {
		if l.acked.Bit(int(seq)) == 0 {
			c.report("I6", e, "the sender of %s let link seq %d go, which the receiver has not acked (of those up to %d)", seq, e.M-1)
			return
		}
	}
}

// report records a violation on the link of e. The arguments for format are the name of the link, a and b.
func (c *linkChecker) report(property string, e *Event, format string, a, b uint64) {
	c.run.report(property, e.At, eventFilter{links: []LifeID{e.Life}}, format, c.run.history.linkName(e.Life), a, b)
}

// finish checks that the two ends of each open link agree on its records and its credit. It skips a link unless both
// the link and the faults have been idle long enough for all frames to arrive.
func (c *linkChecker) finish(now time.Duration) {
	for i := range c.links {
		l := &c.links[i]
		c.checkEarlyAck(l, now+1) // +1: the run's last instant is over too
		timeout := c.faults.conditions.deliveryTimeout()
		// faults.changedAt is when the last fault ended. Allow for a late retransmission if the link has been silent since
		// then, and was still new at that time.
		if faultEnd := c.faults.changedAt; l.lastEventAt <= faultEnd && faultEnd-l.acceptedAt <= maxRetransmitDelay {
			timeout = maxRetransmitDelay
		}
		// A new link may use a connection to an address that a NAT has given up, and finds that out by its silence.
		if isOpening := l.senderLimit == 0; isOpening && c.faults.hadFault && now-c.faults.changedAt < maxRetransmitDelay {
			timeout = max(timeout, maxLinkSilence)
		}
		// A retransmission waits for the round trip that QUIC has measured, even if the path is shorter by now.
		timeout = Conditions{RoundTrip: c.faults.worst.RoundTrip}.Extend(timeout, deliveryExchanges)
		if i == 0 || !l.accepted || l.senderEnded || l.receiverEnded || now-l.lastEventAt < timeout || !c.faults.undisturbedFor(timeout, now) {
			continue
		}
		incarnation := c.run.history.Life(LifeID(i))
		if c.faults.down[incarnation.Link.From] || c.faults.down[incarnation.Link.To] {
			continue
		}
		e := &Event{At: now, Life: LifeID(i)}
		switch {
		case l.sent != l.dequeued:
			c.report("I7", e, "%s is idle, %d records were sent and %d taken", l.sent, l.dequeued)
		case l.senderLimit != l.granted:
			c.report("I7", e, "%s is idle, its receiver grants %d and its sender has heard of %d", l.granted, l.senderLimit)
		}
	}
}
