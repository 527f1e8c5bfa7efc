package state

import (
	"fmt"
	"slices"

	"weir/topology"
)

// This file applies job updates. The nodes that process a job send them in UpdateJobs commands, to report the job's
// results, its failure and finally its end. A job is open while it is being processed. Results and failures accumulate on
// the open job, and the end moves the job to Jobs.Ended, the history of ended jobs.
//
// A job's Steps list the roles that have processed and forwarded one of its records. They have nothing to do with built-in
// steps such as jq. An update may add to that list.
//
// A job may have a callback, an HTTP request that notifies the submitter of its end. An update reports the outcome of that
// request in the field Called.

// maxResultsPerJob is the maximum number of results of a job. Each new result is compared with all earlier ones to
// detect duplicates.
const maxResultsPerJob = 1000

// applyJobUpdates applies the updates of one UpdateJobs command to the named pipeline, and returns the jobs that they have
// ended. Apart from callback outcomes, it ignores updates for jobs that are not open.
//
// The total size of open jobs is limited. If a result does not fit, the command is rejected with ErrBusy. Other updates
// are accepted regardless: only the end of a job frees space, so rejecting them could leave the State full forever. If a
// failure does not fit, its reason is replaced by the short text NoCapacity, and the update's Steps are dropped.
func (s *State) applyJobUpdates(pipeline string, updates []JobUpdate) (ended endedJobBatch, err error) {
	p, err := s.mutableOpenJobs(pipeline)
	if err != nil {
		return ended, err
	}
	jobs, definition := p.Jobs, p.WithDraining()
	// Only the end of a job and the outcome of a callback modify the history. Clone it first, since the previous State shares it.
	if slices.ContainsFunc(updates, func(u JobUpdate) bool { return u.Ended != "" || u.Called != "" }) {
		jobs.cloneHistory(len(updates))
	}
	capacity := s.openCapacity(jobs, maxOpenBytes)
	for _, u := range updates {
		if u.Called != "" {
			jobs.recordCallbackOutcome(u)
		}
		i, isOpen := jobs.openIndex(u.Number)
		if !isOpen {
			continue
		}
		if full := jobs.openBytes+u.Bytes() > capacity; full && u.Result != nil {
			return endedJobBatch{}, ErrBusy
		} else if f := u.Failure; full && f != nil {
			u.Failure, u.Steps = &JobFailure{Role: f.Role, Attempts: f.Attempts, Reason: NoCapacity}, nil
		}
		job := *jobs.Open[i] // copy, so that the previous State is not modified
		jobs.openBytes -= job.accountedBytes()
		job.applyUpdate(u)
		if job.State == JobAccepted { // the job has not ended
			jobs.Open[i], jobs.openBytes = &job, jobs.openBytes+job.accountedBytes()
			continue
		}
		job.Skipped = job.skippedRoles(definition)
		jobs.Open = slices.Delete(jobs.Open, i, i+1)
		jobs.appendToHistory(&job)
		ended = endedJobBatch{pipeline, append(ended.jobs, &job)}
	}
	for limits := jobLimits(definition); limits != nil && len(jobs.Ended) > limits.History; {
		// Remove the oldest job from the history. If its callback is still pending, the job moves to Jobs.PendingCallbacks,
		// provided that the cluster's feature version supports this.
		jobs.evictOldest(s.retainsForCallbacks())
	}
	s.trimHistory() // enforces the limit in bytes on the histories of all pipelines together
	// To detect a repeated submission, the ID of a job is remembered for a while after the job has left the history. Forget
	// the IDs that have expired, and keep at most maxPastJobs.
	s.trimIDs(jobs.EndedMS, maxPastJobs)
	return ended, nil
}

// NoCapacity is the failure reason of a job whose result, or whose real failure reason, did not fit into the State. Every
// open job may get this text, so it must be short.
const NoCapacity = "the cluster had no room for the outcome"

// applyUpdate merges one update into the job. It ignores duplicate results and steps, and keeps only the first failure.
func (j *Job) applyUpdate(update JobUpdate) {
	if r := update.Result; r != nil && !slices.ContainsFunc(j.Results, func(old JobResult) bool { return old.ID == r.ID }) {
		size := len(r.Body)
		for _, old := range j.Results {
			size += len(old.Body)
		}
		switch {
		case size > JobBytesMax:
			update.Failure = &JobFailure{Reason: fmt.Sprintf("its results have more than %d bytes together", JobBytesMax)}
		case len(j.Results) == maxResultsPerJob:
			update.Failure = &JobFailure{Reason: fmt.Sprintf("it has more than %d results", maxResultsPerJob)}
		default:
			j.Results = append(slices.Clip(j.Results), *r)
		}
	}
	if update.Failure != nil && j.Failure == nil {
		j.Failure = update.Failure
	}
	for _, step := range update.Steps {
		if !j.wasForwardedBy(step.Role) {
			j.Steps = append(slices.Clip(j.Steps), step)
		}
	}
	if update.Ended != "" {
		j.State, j.EndedMS = update.Ended, update.AtMS
		if update.Ended == JobDone && j.Failure != nil && !(j.AllowPartial && len(j.Results) > 0) {
			j.State = JobFailed
		}
	}
}

// wasForwardedBy reports whether a role is known to have forwarded a record of the job.
func (j *Job) wasForwardedBy(role string) bool {
	return slices.ContainsFunc(j.Steps, func(s JobStep) bool { return s.Role == role })
}

// skippedRoles returns the roles that received nothing of the job because of its failure, nearest to the failed role
// first. A role is skipped if all its incoming edges come from failed or skipped roles. For a merge, one such edge is
// enough. A role that has forwarded a record of the job, such as a merge that went on without a part, is never skipped.
func (j *Job) skippedRoles(p topology.Pipeline) []string {
	if j.Failure == nil || j.wasForwardedBy(j.Failure.Role) {
		return nil
	}
	unreached := []string{j.Failure.Role}
	isReachable := func(e topology.Edge) bool { return !slices.Contains(unreached, e.From) }
	for i := 0; i < len(unreached); i++ {
		for _, e := range p.Graph.Out(unreached[i]) {
			switch r, _ := p.Role(e.To); {
			// Not skipped: a role on the failed role's port "err", a role already listed, and one that has forwarded a record.
			case i == 0 && e.Port == "err", slices.Contains(unreached, e.To), j.wasForwardedBy(e.To):
			// Skipped: a merge, and a role that has no reachable input left.
			case r.Assembly == topology.AssemblyParts, !slices.ContainsFunc(p.Graph.In(e.To), isReachable):
				unreached = append(unreached, e.To)
			}
		}
	}
	return unreached[1:]
}
