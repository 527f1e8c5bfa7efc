package consensus

import "weir/consensus/state"

// Await registers interest in a job, so that this node retains the job's next result for Awaited. The State alone is
// not enough, because it holds only the most recently finished jobs. The job need not exist yet. The caller must call
// release exactly once.
func (c *Consensus) Await(pipeline, jobID string) (release func()) {
	return c.awaitedJobs.Await(pipeline, jobID)
}

// Awaited returns the job if it has finished since Await was called for it, and nil otherwise. A node that catches up
// by receiving a complete State, instead of log entries, misses the jobs that finished before that State.
func (c *Consensus) Awaited(pipeline, jobID string) *state.Job {
	return c.awaitedJobs.Ended(pipeline, jobID)
}
