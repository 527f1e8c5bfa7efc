package state

import (
	"iter"
	"slices"
)

// A job stays until its callback has had its tries. If the history drops it earlier, or a retry replaces it, it moves to
// Jobs.Calling. There its bytes count like those of an open job, so slow callbacks hold up submits and results, and the State stays
// within its limits.

// keepsCalling reports whether all nodes know Jobs.Calling.
func (s *State) keepsCalling() bool { return s.Rules >= 1 }

// uncalled reports whether a job has a callback without an outcome.
func (j *Job) uncalled() bool { return j.Callback != "" && j.Called == "" }

// Uncalled yields the jobs that have ended and whose callback has no outcome, the oldest first.
func (j *Jobs) Uncalled() iter.Seq[*Job] {
	return func(yield func(*Job) bool) {
		if j == nil {
			return
		}
		for _, list := range [2][]*Job{j.Calling, j.Ended} {
			for _, job := range list {
				if job.uncalled() && !yield(job) {
					return
				}
			}
		}
	}
}

// AwaitsCallbacks reports whether a job has ended whose callback has no outcome.
func (j *Jobs) AwaitsCallbacks() bool {
	for range j.Uncalled() {
		return true
	}
	return false
}

// CallbacksTakeRoom reports whether some of the room for open jobs comes free when callbacks have had their tries.
func (s *State) CallbacksTakeRoom() bool {
	return slices.ContainsFunc(s.Pipelines, func(p Pipeline) bool { return p.Jobs != nil && len(p.Jobs.Calling) > 0 })
}

// keepCalling keeps a job that has left Ended, if its callback has no outcome. It does not change the array of an earlier State.
func (j *Jobs) keepCalling(job *Job) {
	if job.uncalled() {
		j.Calling, j.openBytes = append(slices.Clip(j.Calling), job), j.openBytes+job.bytes()
	}
}

// called notes what came of the callback of a job that has ended.
func (j *Jobs) called(n News) {
	numbered := func(job *Job) bool { return job.Number == n.Number }
	if i := slices.IndexFunc(j.Calling, numbered); i >= 0 {
		j.dropCalling(i)
	} else if i := slices.IndexFunc(j.Ended, numbered); i >= 0 {
		job := *j.Ended[i]
		job.Called = n.Called
		j.endedBytes += job.bytes() - j.Ended[i].bytes()
		j.Ended[i] = &job
	}
}

// dropCalling drops a job of Calling. The caller has copied the list.
func (j *Jobs) dropCalling(i int) {
	j.openBytes -= j.Calling[i].bytes()
	if j.Calling = slices.Delete(j.Calling, i, i+1); len(j.Calling) == 0 {
		j.Calling = nil // as in a State that is read from JSON
	}
}
