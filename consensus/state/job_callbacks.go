package state

import (
	"iter"
	"slices"
)

// A job can have a callback: a URL to which the leader posts the job after it has ended. The State must keep the job
// until that delivery succeeds or is abandoned.
//
// Jobs.Ended is a bounded history of the jobs that have ended. A job leaves it when newer ones push it out, or when it is
// retried, which starts a new attempt. If its callback is still pending then, it moves to Jobs.PendingCallbacks, the list
// of jobs that are retained only for their callbacks.
//
// The jobs in that list count against the byte limit for open jobs, which are the jobs that the pipeline is still
// processing. Slow callbacks thus apply backpressure to new jobs and results, and the State stays within its limits.

// retainsForCallbacks reports whether the cluster's feature version supports Jobs.PendingCallbacks.
func (s *State) retainsForCallbacks() bool { return s.FeatureVersion >= 1 }

// callbackPending reports whether the job has a callback that is neither delivered nor abandoned. j.Called holds that
// outcome, and is empty until then.
func (j *Job) callbackPending() bool { return j.Callback != "" && j.Called == "" }

// Uncalled yields the ended jobs whose callback URL has yet to be called, oldest first.
func (j *Jobs) Uncalled() iter.Seq[*Job] {
	return func(yield func(*Job) bool) {
		if j == nil {
			return
		}
		for _, list := range [2][]*Job{j.PendingCallbacks, j.Ended} {
			for _, job := range list {
				if job.callbackPending() && !yield(job) {
					return
				}
			}
		}
	}
}

// AwaitsCallbacks reports whether any ended job has a pending callback.
func (j *Jobs) AwaitsCallbacks() bool {
	for range j.Uncalled() {
		return true
	}
	return false
}

// CallbacksUseCapacity reports whether pending callbacks reduce the capacity for new jobs. That is so if any job is retained
// only for its callback, and so uses up part of the byte limit for open jobs. Those bytes become free when the callbacks
// are delivered or abandoned.
func (s *State) CallbacksUseCapacity() bool {
	return slices.ContainsFunc(s.Pipelines, func(p Pipeline) bool { return p.Jobs != nil && len(p.Jobs.PendingCallbacks) > 0 })
}

// retainForCallback adds a job that has left the history to j.PendingCallbacks, if its callback is pending. Earlier States
// are immutable and may share the slice's array, so Clip makes append copy it.
func (j *Jobs) retainForCallback(job *Job) {
	if job.callbackPending() {
		j.PendingCallbacks, j.openBytes = append(slices.Clip(j.PendingCallbacks), job), j.openBytes+job.accountedBytes()
	}
}

// recordCallbackOutcome stores the outcome of an ended job's callback, which the leader has reported in update. A job
// that was retained only for its callback is removed.
func (j *Jobs) recordCallbackOutcome(update JobUpdate) {
	matches := func(job *Job) bool { return job.Number == update.Number }
	if i := slices.IndexFunc(j.PendingCallbacks, matches); i >= 0 {
		j.removeRetained(i)
	} else if i := slices.IndexFunc(j.Ended, matches); i >= 0 {
		job := *j.Ended[i]
		job.Called = update.Called
		j.endedBytes += job.accountedBytes() - j.Ended[i].accountedBytes()
		j.Ended[i] = &job
	}
}

// removeRetained removes the job at index i of j.PendingCallbacks. The caller must have cloned the slice, because earlier
// States may share it.
func (j *Jobs) removeRetained(i int) {
	j.openBytes -= j.PendingCallbacks[i].accountedBytes()
	if j.PendingCallbacks = slices.Delete(j.PendingCallbacks, i, i+1); len(j.PendingCallbacks) == 0 {
		j.PendingCallbacks = nil // nil, as in a State that was decoded from JSON
	}
}
