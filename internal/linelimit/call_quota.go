package linelimit

import "sync/atomic"

// Calls is a call quota. It enforces --limit at the role that calls a program or an endpoint, by counting the lines
// that the role starts to process. It replaces the taps' quotas when an earlier run has left blocks in flight, which
// must not be shortened. Its methods may be called concurrently.
type Calls struct {
	Limit int64

	exhausted atomic.Bool
}

// Left returns how many more lines the role may start, given the number that it has started. Once the limit is
// reached, it marks the quota as exhausted.
func (c *Calls) Left(started int64) int64 {
	if started >= c.Limit {
		c.exhausted.Store(true)
	}
	return c.Limit - started
}

// Spent reports whether the quota is exhausted: the role has started all the lines that it may.
func (c *Calls) Spent() bool { return c.exhausted.Load() }
