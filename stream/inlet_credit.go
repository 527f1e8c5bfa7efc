package stream

import (
	"time"

	"weir/stream/internal/linkio"
)

// Limits on credit, which is counted in records.
const (
	// maxLANCredit is the most credit that a role on one node grants on a LAN. 4096 records of 128 bytes saturate a
	// link, and more credit measured no faster.
	maxLANCredit = 4096
	// maxWANCredit is the most credit for a distant sender, which needs more records in flight to fill its link. The LAN
	// limit is multiplied by a factor that grows with the round-trip time (distanceFactor), up to maxDistanceFactor.
	maxWANCredit = maxDistanceFactor * maxLANCredit
	// maxQueueDelay is how long a record may wait for a handler before the total credit is halved.
	maxQueueDelay = 10 * time.Millisecond
	// maxCreditDuration limits the total credit to what the handlers can process in this time. Further records are
	// better sent to another node.
	maxCreditDuration = time.Second
	// minHalvingInterval prevents one slow batch from halving the credit twice.
	minHalvingInterval = 100 * time.Millisecond
	// guaranteedLinkCredit keeps a link going while other links hold all the credit, which may take them minutes to use up.
	// The link then still gets this much, or its equal share of the total if that is less.
	guaranteedLinkCredit = 64
)

// creditPool implements credit-based flow control for a role on one node. It limits how many records all inbound links
// together may have sent that no handler has taken yet. That limit, the total, doubles while the role is idle for lack
// of credit, and halves when records queue up. The caller provides the clock and the lock.
//
// The records of each link are numbered from 0, and the caller keeps two of those numbers for each link. Handlers have
// taken all records below taken, and the sender may send all records below limit. The limit never decreases. The
// difference, limit - taken, is the link's unused credit, and counts toward the total.
//
// A link that has never sent gets credit for one record. Any other link gets what the other links leave of the total,
// or the total divided by the number of active links if that is more. Credit is never revoked, not even from a link
// that has gone silent. All unused credit together may therefore reach twice the total, plus guaranteedLinkCredit for
// each link.
type creditPool struct {
	minTotal, total uint64 // in records
	unused          uint64 // sum of limit - taken over all links
	activeLinks     uint64 // links that have sent at least one record
	halvedAt        time.Time
}

// newCreditPool returns the pool of a role whose handlers can work on capacity records at a time.
func newCreditPool(capacity int) creditPool {
	n := uint64(min(2*capacity, maxLANCredit))
	return creditPool{minTotal: n, total: n}
}

// addLink registers a new link and returns its initial limit.
func (c *creditPool) addLink() (limit uint64) {
	c.unused++
	return 1
}

// removeLink unregisters a link and reclaims its unused credit.
func (c *creditPool) removeLink(taken, limit uint64) {
	if taken > 0 {
		c.activeLinks--
	}
	c.unused -= limit - taken
}

// consume records that handlers took n more records from a link, and returns the link's new limit.
func (c *creditPool) consume(taken, limit, n uint64) uint64 {
	if taken == 0 {
		c.activeLinks++
	}
	c.unused -= n
	return c.raiseLimit(taken+n, limit)
}

// raiseLimit returns the new limit for a link that has sent before. The result is never below the current limit.
func (c *creditPool) raiseLimit(taken, limit uint64) uint64 {
	heldByOthers := c.unused - (limit - taken)
	remaining := func(total uint64) uint64 { return total - min(total, heldByOthers) }
	// The link gets what the others leave of the total, or else an equal part of the total. That equal part is cut to what
	// the others leave of twice the total, but not to less than guaranteedLinkCredit.
	allowance := max(remaining(c.total), min(c.total/c.activeLinks, max(remaining(2*c.total), guaranteedLinkCredit)), 1)
	if raised := taken + allowance; raised > limit {
		c.unused += raised - limit
		return raised
	}
	return limit
}

// grow doubles the total, up to maxTotal, and reports whether it increased. It is called when a handler found no work
// while a sender was out of credit.
func (c *creditPool) grow(maxTotal uint64) bool {
	if maxTotal = min(maxTotal, maxWANCredit); c.total >= maxTotal {
		return false
	}
	c.total = min(2*c.total, maxTotal)
	return true
}

// shrinkIfQueued halves the total if a record waited too long for a handler. lastCallTime is the duration of the
// handler's last call. A delay of that order is normal, and does not indicate a queue.
func (c *creditPool) shrinkIfQueued(queueDelay, lastCallTime time.Duration, now time.Time) {
	if queueDelay > max(maxQueueDelay, 2*lastCallTime) && now.Sub(c.halvedAt) >= minHalvingInterval {
		c.halvedAt = now
		c.total = max(c.total/2, c.minTotal)
	}
}

// growCreditIfIdle grants more credit if a sender has used up its credit. It is called only when all of the role's
// handler goroutines are idle, because one idle goroutine among busy ones is merely waiting for a round trip. The
// caller must hold in.mu.
func (in *Inlet) growCreditIfIdle() {
	for _, r := range in.links {
		if !r.creditSpent { // The link's sender has not reported that it is out of credit.
			continue
		}
		r.creditSpent = false
		// Grant no more than the handler goroutines (in.pool) can process in maxCreditDuration. Also grant no more than the link
		// needs, which is the LAN limit scaled for the link's round-trip time.
		if !in.credit.grow(min(in.pool.usefulCredit(), uint64(maxLANCredit*distanceFactor(linkio.RoundTripOf(r.conn))))) {
			return
		}
		// Sometimes reports to the simulator that a rare branch was reached.
		in.cfg.Hooks.Sometimes("credit doubles")
		for _, r := range in.links {
			if r.takenBelow == 0 {
				continue // an unused link keeps its initial credit of one record
			}
			r.creditLimit = in.credit.raiseLimit(r.takenBelow, r.creditLimit)
			r.traceEvent(EventTaken) // shows the new limit to the simulator
			r.sendCredit()
		}
		return
	}
}
