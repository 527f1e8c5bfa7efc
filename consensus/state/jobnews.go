package state

import (
	"fmt"
	"slices"

	"weir/topology"
)

// How results, failures and ends change jobs.

// resultsMax is how many results a job may have. Each new one is compared with all others.
const resultsMax = 1000

// tell carries out Tell, and returns the jobs that have ended by it. It refuses results with ErrBusy if the State has no room for them.
// It never refuses other news for that reason, since only the end of a job makes room.
func (s *State) tell(name string, news []News) (ended jobEnds, err error) {
	p, err := s.editOpenJobs(name)
	if err != nil {
		return ended, err
	}
	jobs, all := p.Jobs, p.Whole()
	if slices.ContainsFunc(news, func(n News) bool { return n.Ended != "" || n.Called != "" }) {
		jobs.editEnded(len(news))
	}
	room := s.openRoom(jobs, openBytesMax)
	for _, n := range news {
		if n.Called != "" {
			jobs.called(n)
		}
		i, open := jobs.openIndex(n.Number)
		if !open {
			continue
		}
		if full := jobs.openBytes+n.Bytes() > room; full && n.Result != nil {
			return jobEnds{}, ErrBusy
		} else if f := n.Failure; full && f != nil {
			n.Failure, n.Steps = &JobFailure{Role: f.Role, Attempts: f.Attempts, Reason: NoRoom}, nil
		}
		job := *jobs.Open[i] // the previous State keeps the old one
		jobs.openBytes -= job.bytes()
		job.note(n)
		if job.State == JobAccepted {
			jobs.Open[i], jobs.openBytes = &job, jobs.openBytes+job.bytes()
			continue
		}
		job.Skipped = job.skipped(all)
		jobs.Open = slices.Delete(jobs.Open, i, i+1)
		jobs.addEnded(&job)
		ended = jobEnds{name, append(ended.jobs, &job)}
	}
	for limits := limitsOf(all); limits != nil && len(jobs.Ended) > limits.History; {
		jobs.dropOldest(s.keepsCalling())
	}
	s.trimEnded()
	s.trimIDs(jobs.EndedMS, idsMax)
	return ended, nil
}

// NoRoom is the reason of a job whose result, or whose true reason, did not fit into the State. Each open job may have it, so it is short.
const NoRoom = "the cluster had no room for the outcome"

// note changes a job.
func (j *Job) note(n News) {
	if r := n.Result; r != nil && !slices.ContainsFunc(j.Results, func(old JobResult) bool { return old.ID == r.ID }) {
		bytes := len(r.Body)
		for _, old := range j.Results {
			bytes += len(old.Body)
		}
		switch {
		case bytes > JobBytesMax:
			n.Failure = &JobFailure{Reason: fmt.Sprintf("its results have more than %d bytes together", JobBytesMax)}
		case len(j.Results) == resultsMax:
			n.Failure = &JobFailure{Reason: fmt.Sprintf("it has more than %d results", resultsMax)}
		default:
			j.Results = append(slices.Clip(j.Results), *r)
		}
	}
	if n.Failure != nil && j.Failure == nil {
		j.Failure = n.Failure
	}
	for _, step := range n.Steps {
		if !j.passed(step.Role) {
			j.Steps = append(slices.Clip(j.Steps), step)
		}
	}
	if n.Ended != "" {
		j.State, j.EndedMS = n.Ended, n.AtMS
		if n.Ended == JobDone && j.Failure != nil && !(j.AllowPartial && len(j.Results) > 0) {
			j.State = JobFailed
		}
	}
}

// passed reports whether a role is known to have handed on a record of the job.
func (j *Job) passed(role string) bool {
	return slices.ContainsFunc(j.Steps, func(s JobStep) bool { return s.Role == role })
}

// skipped returns the roles that got nothing of the job because of its failure, the nearest first. A role is skipped if all its inputs are
// cut off. A merge is skipped if one input is cut off, unless it went on without that input.
func (j *Job) skipped(p topology.Pipeline) []string {
	if j.Failure == nil || j.passed(j.Failure.Role) {
		return nil
	}
	cut := []string{j.Failure.Role}
	live := func(e topology.Edge) bool { return !slices.Contains(cut, e.From) }
	for i := 0; i < len(cut); i++ {
		for _, e := range p.Graph.Out(cut[i]) {
			switch r, _ := p.Role(e.To); {
			case i == 0 && e.Port == "err", slices.Contains(cut, e.To), j.passed(e.To):
			case r.Gather == topology.GatherParts, !slices.ContainsFunc(p.Graph.In(e.To), live):
				cut = append(cut, e.To)
			}
		}
	}
	return cut[1:]
}
