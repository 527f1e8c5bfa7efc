package gossip

import "time"

// gossipInterval is how often memberlist wakes up to gossip, even if it has nothing to send. Its probes start on every
// fifth tick.
const gossipInterval = 100 * time.Millisecond

// UntilTick returns the time until the next tick of a timer with the given period that is aligned with memberlist's
// timers. If period is a multiple of 100 ms, such a timer adds no wake-ups to the process. Wake-ups account for most of
// the CPU that an idle node uses.
func (g *Gossip) UntilTick(period time.Duration) time.Duration {
	startedAt := g.timersStartedAt.Load()
	if startedAt == nil {
		return period
	}
	return period - time.Since(*startedAt)%period
}
