package linelimit

import "sync/atomic"

// Calls is the quota of a program or an endpoint. It takes the place of the taps' quotas while their blocks cannot be cut.
// Its methods may be called concurrently.
type Calls struct {
	Limit int64

	spent atomic.Bool
}

// Left returns how many more lines the role may begin after so many.
func (c *Calls) Left(begun int64) int64 {
	if begun >= c.Limit {
		c.spent.Store(true)
	}
	return c.Limit - begun
}

// Spent reports whether the role has begun all its lines.
func (c *Calls) Spent() bool { return c.spent.Load() }
