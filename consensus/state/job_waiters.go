package state

import "sync"

// endedJobBatch holds the jobs of a pipeline that a single log entry has ended.
type endedJobBatch struct {
	pipeline string
	jobs     []*Job
}

type jobKey struct{ pipeline, id string }

// awaitedJob is the registration of one job in Awaited.
type awaitedJob struct {
	waiters int  // calls of Await that are still registered
	ended   *Job // nil until the job ends
}

// Awaited is the set of jobs that callers on this node are waiting for. When such a job ends, Awaited retains its outcome.
//
// A caller that only polled the State could miss the outcome. The State keeps a bounded history of ended jobs, and a single
// log entry can both end a job and push it out of that history. Instead:
//
//  1. The caller registers the job with Await, which does not block.
//  2. The node passes each log entry that it has applied to Take, which saves the registered jobs that the entry has ended.
//  3. The caller reads the outcome with Ended.
//
// The zero value is ready to use, and safe for concurrent use.
type Awaited struct {
	mu   sync.Mutex // guards jobs; no other lock is acquired while it is held
	jobs map[jobKey]*awaitedJob
}

// Await registers interest in a job, so that Ended can return it after it next ends. The job need not exist yet. The
// caller must call unregister exactly once.
func (aw *Awaited) Await(pipeline, id string) (unregister func()) {
	key := jobKey{pipeline, id}
	aw.mu.Lock()
	defer aw.mu.Unlock()
	if aw.jobs == nil {
		aw.jobs = make(map[jobKey]*awaitedJob)
	}
	if aw.jobs[key] == nil {
		aw.jobs[key] = new(awaitedJob)
	}
	aw.jobs[key].waiters++
	return func() {
		aw.mu.Lock()
		defer aw.mu.Unlock()
		if aw.jobs[key].waiters--; aw.jobs[key].waiters == 0 {
			delete(aw.jobs, key)
		}
	}
}

// Ended returns the job if it has ended since Await was called for it, and nil otherwise.
func (aw *Awaited) Ended(pipeline, id string) *Job {
	aw.mu.Lock()
	defer aw.mu.Unlock()
	if a := aw.jobs[jobKey{pipeline, id}]; a != nil {
		return a.ended
	}
	return nil
}

// Take saves the awaited jobs that an applied entry has ended, and then clears the entry's list of ended jobs. A node keeps
// recent entries in memory to send them to observers, and the list would keep those jobs from being garbage collected.
func (aw *Awaited) Take(e *Entry) {
	aw.mu.Lock()
	defer aw.mu.Unlock()
	for _, job := range e.endedJobs.jobs {
		if a := aw.jobs[jobKey{e.endedJobs.pipeline, job.ID}]; a != nil {
			a.ended = job
		}
	}
	e.endedJobs = endedJobBatch{}
}
