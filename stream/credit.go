package stream

import "time"

// Limits of credit, in records.
const (
	// creditMax is the most a role on a node grants on a LAN: 4096 records of 128 bytes keep a link full, and more measured no
	// faster.
	creditMax = 4096
	// creditFarMax is the same where a sender is far away.
	creditFarMax = reachMax * creditMax
	// creditQueueMax is how long a record may wait for a handler before the total is halved.
	creditQueueMax = 10 * time.Millisecond
	// creditAhead is the most that is granted, as the time that the handlers take for it. Other records had better go to
	// another node.
	creditAhead = time.Second
	// creditHalveEvery keeps one slow batch from halving twice.
	creditHalveEvery = 100 * time.Millisecond
	// shareKept is how much of its equal part a link gets, whatever the others hold. They may take minutes to use a large share.
	shareKept = 64
)

// credit is how many records the links of a role on a node may send together. It is pure: the caller has the clock and the
// lock. The limit of a link is a link seq and never falls. What a link may still send, limit - taken, is its unused share,
// which counts in the total.
//
// A link that has never sent has a share of one record. A link that has sent gets what the others leave of the total, or its
// equal part. A link that falls silent keeps its share. So all unused shares together may reach twice the total, and
// shareKept records for each link.
type credit struct {
	min, total uint64 // records
	unused     uint64 // sum over the links of limit - taken
	links      uint64 // that have sent
	halved     time.Time
}

func newCredit(capacity int) credit {
	n := uint64(min(2*capacity, creditMax))
	return credit{min: n, total: n}
}

// open grants a new link its first limit.
func (c *credit) open() (limit uint64) {
	c.unused++
	return 1
}

// close takes a link out.
func (c *credit) close(taken, limit uint64) {
	if taken > 0 {
		c.links--
	}
	c.unused -= limit - taken
}

// take notes n records taken from a link and returns its new limit.
func (c *credit) take(taken, limit, n uint64) uint64 {
	if taken == 0 {
		c.links++
	}
	c.unused -= n
	return c.grant(taken+n, limit)
}

// grant raises the limit of a link that has sent.
func (c *credit) grant(taken, limit uint64) uint64 {
	others := c.unused - (limit - taken)
	left := func(of uint64) uint64 { return of - min(of, others) }
	share := max(left(c.total), min(c.total/c.links, max(left(2*c.total), shareKept)), 1)
	if raised := taken + share; raised > limit {
		c.unused += raised - limit
		return raised
	}
	return limit
}

// starved doubles the total, up to most, since a handler found nothing while a sender had no credit left. It reports whether
// there is more to grant.
func (c *credit) starved(most uint64) bool {
	if most = min(most, creditFarMax); c.total >= most {
		return false
	}
	c.total = min(2*c.total, most)
	return true
}

// waited halves the total when a record waited too long for a handler. The last batch took the handler busy: a wait of that
// length is no queue.
func (c *credit) waited(wait, busy time.Duration, now time.Time) {
	if wait > max(creditQueueMax, 2*busy) && now.Sub(c.halved) >= creditHalveEvery {
		c.halved = now
		c.total = max(c.total/2, c.min)
	}
}

// starved grants more when a sender has spent its credit and this role has nothing at all to do. One idle loop among busy
// ones only waits for a round trip.
func (in *Inlet) starved() {
	for _, r := range in.links {
		if !r.spent {
			continue
		}
		r.spent = false
		if !in.credit.starved(min(in.pool.ahead(), uint64(creditMax*reach(roundTrip(r.conn))))) {
			return
		}
		in.cfg.Hooks.Sometimes("credit doubles")
		for _, r := range in.links {
			if r.taken == 0 {
				continue // it keeps the one it has
			}
			r.limit = in.credit.grant(r.taken, r.limit)
			r.watch(EventTaken)
			r.grant()
		}
		return
	}
}
