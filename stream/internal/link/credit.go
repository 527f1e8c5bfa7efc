package link

import "time"

// Limits on credit, which is counted in records.
const (
	// MaxLANCredit is the most credit that a role on one node grants on a LAN. 4096 records of 128 bytes saturate a
	// link, and more credit measured no faster.
	MaxLANCredit = 4096
	// MaxWANCredit is the most credit for a distant sender, which needs more records in flight to fill its link. The LAN
	// limit is multiplied by a factor that grows with the round-trip time.
	MaxWANCredit = MaxDistanceFactor * MaxLANCredit
	// maxQueueDelay is how long a record may wait for a handler before the total credit is halved.
	maxQueueDelay = 10 * time.Millisecond
	// MaxCreditDuration limits the total credit to what the handlers can process in this time. Further records are
	// better sent to another node.
	MaxCreditDuration = time.Second
	// minHalvingInterval prevents one slow batch from halving the credit twice.
	minHalvingInterval = 100 * time.Millisecond
	// guaranteedLinkCredit keeps a link going while other links hold all the credit, which may take them minutes to use up.
	// The link then still gets this much, or its equal share of the total if that is less.
	guaranteedLinkCredit = 64
)

// CreditPool implements credit-based flow control for a role on one node. It limits how many records all inbound links
// together may have sent that no handler has taken yet. That limit, the total, doubles while the role is idle for lack
// of credit, and halves when records queue up. The caller provides the clock and the lock.
//
// A link's unused credit is the distance from its TakenBelow to its CreditLimit, and counts toward the total.
//
// A link that has never sent gets credit for one record. Any other link gets what the other links leave of the total,
// or the total divided by the number of active links if that is more. Credit is never revoked, not even from a link
// that has gone silent. All unused credit together may therefore reach twice the total, plus guaranteedLinkCredit for
// each link.
type CreditPool struct {
	MinTotal, Total uint64 // in records
	unused          uint64 // sum over all links
	activeLinks     uint64 // links that have sent at least one record
	halvedAt        time.Time
}

// NewCreditPool returns the pool of a role whose handlers can work on capacity records at a time.
func NewCreditPool(capacity int) CreditPool {
	n := uint64(min(2*capacity, MaxLANCredit))
	return CreditPool{MinTotal: n, Total: n}
}

// AddLink returns the state of a new link, which the caller must close.
func (c *CreditPool) AddLink() ReceiveState {
	c.unused++
	return ReceiveState{pool: c, creditLimit: 1}
}

// allowance returns how much unused credit an active link may have. held is what it has now.
func (c *CreditPool) allowance(held uint64) uint64 {
	heldByOthers := c.unused - held
	remaining := func(total uint64) uint64 { return total - min(total, heldByOthers) }
	// The link gets what the others leave of the total, or else an equal part of the total. That equal part is cut to what
	// the others leave of twice the total, but not to less than guaranteedLinkCredit.
	equalPart := min(c.Total/c.activeLinks, max(remaining(2*c.Total), guaranteedLinkCredit))
	return max(remaining(c.Total), equalPart, 1)
}

// Grow doubles the total, up to maxTotal, and reports whether it increased. It is called when a handler found no work
// while a sender was out of credit.
func (c *CreditPool) Grow(maxTotal uint64) bool {
	if maxTotal = min(maxTotal, MaxWANCredit); c.Total >= maxTotal {
		return false
	}
	c.Total = min(2*c.Total, maxTotal)
	return true
}

// ShrinkIfQueued halves the total if a record waited too long for a handler. lastCallTime is the duration of the
// handler's last call. A delay of that order is normal, and does not indicate a queue.
func (c *CreditPool) ShrinkIfQueued(queueDelay, lastCallTime time.Duration, now time.Time) {
	if queueDelay > max(maxQueueDelay, 2*lastCallTime) && now.Sub(c.halvedAt) >= minHalvingInterval {
		c.halvedAt = now
		c.Total = max(c.Total/2, c.MinTotal)
	}
}
