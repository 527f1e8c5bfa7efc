package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"weir/topology"
)

// Pure: the jobs of a pipeline. A job is a document that somebody submitted. The tap of the pipeline reads it here, and its result comes
// back here. So a job survives what the State survives.

const (
	// jobsBytesMax is how many bytes the open jobs of a cluster may have, and again the ended ones that are kept. A State with both must fit
	// into a frame.
	jobsBytesMax = 4 << 20
	// JobBytesMax is how many bytes a document may have, and all results of a job together.
	JobBytesMax = 64 << 10
	// NewsMax is how many News one command may have.
	NewsMax = 64
)

// JobState says how far a job is.
type JobState string

// The states of a job.
const (
	JobAccepted  JobState = "accepted" // its tap has it, or will
	JobDone      JobState = "done"
	JobFailed    JobState = "failed"
	JobTimedOut  JobState = "timed out"
	JobCancelled JobState = "cancelled"
)

// Job is a document and what became of it.
type Job struct {
	ID         string      `json:"id"`
	Number     uint64      `json:"number"`               // of its attempt, from 1: jobs are read in this order
	Attempt    int         `json:"attempt"`              // from 1; retry adds one
	Doc        []byte      `json:"doc"`                  // JSON, in base64, since a RawMessage would have \u003c for <
	TimeoutMS  int64       `json:"timeout_ms,omitempty"` // 0 = none
	AcceptedMS int64       `json:"accepted_ms"`          // Unix milliseconds
	EndedMS    int64       `json:"ended_ms,omitempty"`
	State      JobState    `json:"state"`
	Results    []JobResult `json:"results,omitempty"`
	Failure    *JobFailure `json:"failure,omitempty"` // the first one
	Steps      []JobStep   `json:"steps,omitempty"`
	Callback   string      `json:"callback,omitempty"` // a URL that is told of the end; "" = none
	Called     string      `json:"called,omitempty"`   // what came of that; "" = nothing so far
}

// JobStep is a role that a record of a job has passed.
type JobStep struct {
	Role    string `json:"role"`
	Node    string `json:"node"`
	StartMS int64  `json:"start_ms"` // Unix milliseconds, by the clock of the node
	TookMS  int64  `json:"took_ms"`
}

// JobResult is a record that came to the pipeline's sink.
type JobResult struct {
	ID   uint64 `json:"id"` // the same where the record comes again
	Body []byte `json:"body"`
	Role string `json:"role,omitempty"` // that made it; "" = the tap
}

// JobFailure is why a job has no result: a dead letter of its record.
type JobFailure struct {
	Role     string `json:"role"`
	Attempts int    `json:"attempts"`
	Reason   string `json:"reason"`
	Stderr   string `json:"stderr,omitempty"`
}

// News is what happened to a job. Number names its attempt: news of an earlier one is dropped.
type News struct {
	Number  uint64      `json:"number"`
	Result  *JobResult  `json:"result,omitempty"`
	Failure *JobFailure `json:"failure,omitempty"`
	Steps   []JobStep   `json:"steps,omitempty"` // of the record that is the Result, or failed
	Ended   JobState    `json:"ended,omitempty"` // done: all that came of it is acked; it has failed if it has a Failure
	AtMS    int64       `json:"at_ms,omitempty"` // of Ended
	Called  string      `json:"called,omitempty"`
}

// Jobs is the jobs of a pipeline.
type Jobs struct {
	Last  uint64 `json:"last"`  // the number that was given last
	Open  []*Job `json:"open"`  // by number
	Ended []*Job `json:"ended"` // the last ones, oldest first
}

// ErrBusy is the refusal of a job for which there is no room.
const ErrBusy = Refusal("the pipeline's buffer is busy, try again later")

// Submit accepts documents as jobs. A job whose ID is known is not accepted again, unless its document is another.
func Submit(pipeline string, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindSubmit, Name: pipeline, Jobs: jobs}
}

// Tell notes what happened to jobs.
func Tell(pipeline string, news ...News) Command {
	return Command{Version: commandVersion, Kind: kindTell, Name: pipeline, News: news}
}

// Retry accepts a job that has ended as a new attempt. number is that of the attempt that has ended: there is one retry of each.
func Retry(pipeline, id string, number uint64, atMS int64) Command {
	return Command{Version: commandVersion, Kind: kindRetry, Name: pipeline, Jobs: []Job{{ID: id, Number: number, AcceptedMS: atMS}}}
}

// Find returns a job by its ID; nil: it is not known, or not any more.
func (j *Jobs) Find(id string) *Job {
	if j == nil {
		return nil
	}
	for _, list := range [2][]*Job{j.Open, j.Ended} {
		for _, job := range slices.Backward(list) {
			if job.ID == id {
				return job
			}
		}
	}
	return nil
}

// FindAll returns those of the jobs that are known, by their IDs. It looks at all jobs once: there may be 20,000.
func (j *Jobs) FindAll(jobs []Job) map[string]*Job {
	found := make(map[string]*Job, len(jobs))
	for _, job := range jobs {
		found[job.ID] = nil
	}
	for _, list := range [2][]*Job{j.Ended, j.Open} {
		for _, job := range list {
			if _, wanted := found[job.ID]; wanted {
				found[job.ID] = job
			}
		}
	}
	return found
}

// OpenAt returns an open job by its number, or nil.
func (j *Jobs) OpenAt(number uint64) *Job {
	if j == nil {
		return nil
	}
	if i, ok := j.openIndex(number); ok {
		return j.Open[i]
	}
	return nil
}

func (j *Jobs) openIndex(number uint64) (int, bool) {
	return slices.BinarySearchFunc(j.Open, number, func(job *Job, n uint64) int { return cmp.Compare(job.Number, n) })
}

func (j *Job) bytes() int {
	n := len(j.ID) + len(j.Doc) + len(j.Callback) + len(j.Called) + 256
	for _, r := range j.Results {
		n += len(r.Body)
	}
	if j.Failure != nil {
		n += len(j.Failure.Reason) + len(j.Failure.Stderr)
	}
	for _, s := range j.Steps {
		n += len(s.Role) + len(s.Node) + 64
	}
	return n
}

// editJobs returns the jobs of a pipeline to change. It copies what leads there, so that the previous State does not change.
func (s *State) editJobs(name string) (*Jobs, topology.Role, error) {
	p := s.editPipeline(name)
	if p == nil {
		return nil, topology.Role{}, fmt.Errorf("the cluster has no pipeline %s", name)
	}
	i := slices.IndexFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil })
	switch {
	case i < 0:
		return nil, topology.Role{}, fmt.Errorf("pipeline %s takes no jobs: it has no tap: jobs", name)
	case p.Failed != nil:
		return nil, topology.Role{}, fmt.Errorf("pipeline %s has failed: %s", name, p.Failed.Reason)
	case p.Removed:
		return nil, topology.Role{}, fmt.Errorf("pipeline %s is being removed", name)
	}
	jobs := &Jobs{}
	if p.Jobs != nil {
		*jobs = Jobs{Last: p.Jobs.Last, Open: slices.Clone(p.Jobs.Open), Ended: slices.Clone(p.Jobs.Ended)}
	}
	p.Jobs = jobs
	return jobs, p.Roles[i], nil
}

// submit carries out Submit. It accepts all jobs or none.
func (s *State) submit(name string, submitted []Job) error {
	jobs, role, err := s.editJobs(name)
	if err != nil {
		return err
	}
	for _, err := range jobs.submit(submitted, role.Jobs, s.openBytes()) {
		if err != nil {
			return err
		}
	}
	return nil
}

// Accepts returns, for each of the jobs, why a pipeline would refuse it. nil: it would accept the job, or has it already.
func (s *State) Accepts(pipeline string, submitted []Job) ([]error, error) {
	next := *s
	jobs, role, err := next.editJobs(pipeline)
	if err != nil {
		return nil, err
	}
	return jobs.submit(submitted, role.Jobs, s.openBytes()), nil
}

// openBytes is how many bytes the open jobs of the cluster have.
func (s *State) openBytes() (n int) {
	for _, p := range s.Pipelines {
		if p.Jobs != nil {
			for _, job := range p.Jobs.Open {
				n += job.bytes()
			}
		}
	}
	return n
}

// submit accepts jobs, and returns an error for each. bytes is how many the open jobs of the cluster have.
func (j *Jobs) submit(submitted []Job, limits *topology.Jobs, bytes int) []error {
	known := j.FindAll(submitted)
	errs := make([]error, len(submitted))
	for i, job := range submitted {
		switch old, n := known[job.ID], job.bytes(); {
		case old != nil && string(old.Doc) != string(job.Doc):
			errs[i] = fmt.Errorf("job %s was submitted before with another document", job.ID)
		case old != nil:
		case len(j.Open) >= limits.Max || bytes+n > jobsBytesMax:
			errs[i] = ErrBusy
		default:
			if job.TimeoutMS == 0 {
				job.TimeoutMS = limits.Timeout.Milliseconds()
			}
			bytes += n
			known[job.ID] = j.accept(&job)
		}
	}
	return errs
}

// accept makes a job the next one.
func (j *Jobs) accept(job *Job) *Job {
	j.Last++
	next := &Job{
		ID: job.ID, Number: j.Last, Attempt: job.Attempt + 1, Doc: job.Doc, TimeoutMS: job.TimeoutMS, AcceptedMS: job.AcceptedMS,
		State: JobAccepted, Callback: job.Callback,
	}
	j.Open = append(j.Open, next)
	return next
}

func (s *State) retry(name string, which []Job) error {
	if len(which) != 1 {
		return errors.New("retry a job: none is named")
	}
	jobs, _, err := s.editJobs(name)
	if err != nil {
		return err
	}
	if now := jobs.Find(which[0].ID); now != nil && now.Number > which[0].Number {
		return nil // the command comes again
	}
	i := slices.IndexFunc(jobs.Ended, func(job *Job) bool { return job.ID == which[0].ID })
	if i < 0 {
		return fmt.Errorf("job %s has not ended, or is not known any more", which[0].ID)
	}
	again := *jobs.Ended[i]
	again.AcceptedMS = which[0].AcceptedMS
	jobs.Ended = slices.Delete(jobs.Ended, i, i+1)
	jobs.accept(&again)
	return nil
}

// tell carries out Tell.
func (s *State) tell(name string, news []News) error {
	jobs, role, err := s.editJobs(name)
	if err != nil {
		return err
	}
	for _, n := range news {
		if n.Called != "" {
			jobs.called(n)
		}
		i, open := jobs.openIndex(n.Number)
		if !open {
			continue
		}
		job := *jobs.Open[i] // the previous State keeps the old one
		job.note(n, role.Jobs.Partial)
		jobs.Open[i] = &job
		if job.State != JobAccepted {
			jobs.Open = slices.Delete(jobs.Open, i, i+1)
			jobs.Ended = append(jobs.Ended, &job)
		}
	}
	bytes := 0
	for i, job := range slices.Backward(jobs.Ended) {
		if bytes += job.bytes(); len(jobs.Ended)-i > role.Jobs.History || bytes > jobsBytesMax {
			jobs.Ended = jobs.Ended[i+1:]
			break
		}
	}
	return nil
}

// called notes what came of the callback of a job that has ended.
func (j *Jobs) called(n News) {
	if i := slices.IndexFunc(j.Ended, func(job *Job) bool { return job.Number == n.Number }); i >= 0 {
		job := *j.Ended[i]
		job.Called = n.Called
		j.Ended[i] = &job
	}
}

// note changes a job. With partial, one that has a result is done though a part of it failed.
func (j *Job) note(n News, partial bool) {
	if r := n.Result; r != nil && !slices.ContainsFunc(j.Results, func(old JobResult) bool { return old.ID == r.ID }) {
		bytes := len(r.Body)
		for _, old := range j.Results {
			bytes += len(old.Body)
		}
		if bytes > JobBytesMax {
			n.Failure = &JobFailure{Reason: fmt.Sprintf("its results have more than %d bytes together", JobBytesMax)}
		} else {
			j.Results = append(slices.Clip(j.Results), *r)
		}
	}
	if n.Failure != nil && j.Failure == nil {
		j.Failure = n.Failure
	}
	for _, step := range n.Steps {
		if !slices.ContainsFunc(j.Steps, func(old JobStep) bool { return old.Role == step.Role }) {
			j.Steps = append(slices.Clip(j.Steps), step)
		}
	}
	if n.Ended != "" {
		j.State, j.EndedMS = n.Ended, n.AtMS
		if n.Ended == JobDone && j.Failure != nil && !(partial && len(j.Results) > 0) {
			j.State = JobFailed
		}
	}
}
