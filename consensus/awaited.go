package consensus

// Await makes this node keep the next end of a job for Awaited. The job need not exist yet. The caller must call release once.
func (c *Consensus) Await(pipeline, id string) (release func()) { return c.awaited.Await(pipeline, id) }

// Awaited returns a job that has ended since a call of Await, or nil. A node that catches up by a whole State misses the ends before it.
func (c *Consensus) Awaited(pipeline, id string) *Job { return c.awaited.Ended(pipeline, id) }
