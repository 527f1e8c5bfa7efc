package state

import "sync"

// jobEnds are the jobs that one entry has ended.
type jobEnds struct {
	pipeline string
	jobs     []*Job
}

type jobKey struct{ pipeline, id string }

type awaitedJob struct {
	callers int
	ended   *Job // nil: no end came so far
}

// Awaited keeps the ends of the jobs that a node's callers wait for. The State keeps only the last ended jobs, and one entry may end a
// job and drop it again, so a caller that looks at States may never see the result. The zero value is ready, and safe for concurrent use.
type Awaited struct {
	mu   sync.Mutex // no other lock is taken under it
	jobs map[jobKey]*awaitedJob
}

// Await keeps the next end of a job for Ended. The job need not exist yet. The caller must call release once.
func (as *Awaited) Await(pipeline, id string) (release func()) {
	key := jobKey{pipeline, id}
	as.mu.Lock()
	defer as.mu.Unlock()
	if as.jobs == nil {
		as.jobs = make(map[jobKey]*awaitedJob)
	}
	if as.jobs[key] == nil {
		as.jobs[key] = new(awaitedJob)
	}
	as.jobs[key].callers++
	return func() {
		as.mu.Lock()
		defer as.mu.Unlock()
		if as.jobs[key].callers--; as.jobs[key].callers == 0 {
			delete(as.jobs, key)
		}
	}
}

// Ended returns a job that has ended since a call of Await, or nil.
func (as *Awaited) Ended(pipeline, id string) *Job {
	as.mu.Lock()
	defer as.mu.Unlock()
	if a := as.jobs[jobKey{pipeline, id}]; a != nil {
		return a.ended
	}
	return nil
}

// Take takes the ended jobs out of an applied entry, which a node keeps for its watchers for a while.
func (as *Awaited) Take(e *Entry) {
	as.mu.Lock()
	defer as.mu.Unlock()
	for _, job := range e.ended.jobs {
		if a := as.jobs[jobKey{e.ended.pipeline, job.ID}]; a != nil {
			a.ended = job
		}
	}
	e.ended = jobEnds{}
}
