package linelimit

import "sync/atomic"

// CallQuota is a quota of lines for a role that calls a program or an endpoint. It enforces --limit, the flag that
// restricts a run to a number of lines, by counting the lines that the role starts to process. Its methods may be
// called concurrently.
//
// Normally the taps enforce --limit: they end their last block early, at the line that reaches the limit. They cannot
// do that if an earlier run has left blocks unacked, because a block that is read again has the same ID, and so must
// have the same lines. Only such a run uses a CallQuota.
type CallQuota struct {
	Limit int64 // in lines

	exhausted atomic.Bool
}

// Left returns how many lines are left in the quota, given the number that the role has started. If there are none, it
// also marks the quota as exhausted.
func (c *CallQuota) Left(started int64) int64 {
	if started >= c.Limit {
		c.exhausted.Store(true)
	}
	return c.Limit - started
}

// Spent reports whether the quota is exhausted: the role has started all the lines that it may.
func (c *CallQuota) Spent() bool { return c.exhausted.Load() }
