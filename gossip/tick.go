package gossip

import "time"

// tickEvery is how often memberlist wakes up to spread news, even if there is none. Its probes begin at every fifth tick.
const tickEvery = 100 * time.Millisecond

// UntilTick returns the time until the next tick of a timer with that period, in phase with gossip's own. If the period is a multiple of
// 100 ms, such a timer adds no wake-up to the process, and wake-ups are most of what an idle node costs.
func (g *Gossip) UntilTick(period time.Duration) time.Duration {
	began := g.ticking.Load()
	if began == nil {
		return period
	}
	return period - time.Since(*began)%period
}
