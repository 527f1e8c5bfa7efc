package consensus

// The State keeps only the last ended jobs. One entry may end a job and drop it again, so a caller that looks at States may never see the
// result. A node therefore keeps the ends that its callers await, beside the State.

// jobEnds are the jobs that one entry has ended.
type jobEnds struct {
	pipeline string
	jobs     []*Job
}

type jobKey struct{ pipeline, id string }

// awaitedJobs are the jobs that callers of this node await.
type awaitedJobs map[jobKey]*awaitedJob

type awaitedJob struct {
	callers int
	ended   *Job // nil: no end came so far
}

// Await makes this node keep the next end of a job for Awaited. The job need not exist yet. The caller must call release once.
func (c *Consensus) Await(pipeline, id string) (release func()) {
	key := jobKey{pipeline, id}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.awaited[key] == nil {
		c.awaited[key] = new(awaitedJob)
	}
	c.awaited[key].callers++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.awaited[key].callers--; c.awaited[key].callers == 0 {
			delete(c.awaited, key)
		}
	}
}

// Awaited returns a job that has ended since a call of Await, or nil. A node that catches up by a whole State misses the ends before it.
func (c *Consensus) Awaited(pipeline, id string) *Job {
	c.mu.Lock()
	defer c.mu.Unlock()
	if a := c.awaited[jobKey{pipeline, id}]; a != nil {
		return a.ended
	}
	return nil
}

// takeEnds takes the ended jobs out of an entry, which stays in the history for a while.
func (as awaitedJobs) takeEnds(e *entry) {
	for _, job := range e.ended.jobs {
		if a := as[jobKey{e.ended.pipeline, job.ID}]; a != nil {
			a.ended = job
		}
	}
	e.ended = jobEnds{}
}
