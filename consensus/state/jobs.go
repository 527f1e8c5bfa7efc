package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"weir/topology"
)

// The jobs of a pipeline. A job is a document that somebody submitted. The tap of the pipeline reads it here, and its result comes
// back here. So a job survives what the State survives.

const (
	// JobBytesMax is how many bytes a document may have, and all results of a job together.
	JobBytesMax = 64 << 10
	// NewsMax is how many News one command may have.
	NewsMax = 256
)

// JobState says how far a job is.
type JobState string

// The states of a job.
const (
	JobScheduled JobState = "scheduled" // it waits for AtMS
	JobAccepted  JobState = "accepted"  // its tap has it, or will
	JobDone      JobState = "done"
	JobFailed    JobState = "failed"
	JobTimedOut  JobState = "timed out"
	JobCancelled JobState = "cancelled"
)

// Job is a document and what became of it.
type Job struct {
	ID         string      `json:"id"`
	Number     uint64      `json:"number"`               // of its attempt, from 1: jobs are read in this order; 0 if it was never open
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

	AllowPartial bool     `json:"allow_partial,omitempty"` // a job with a result is done, though a part of it failed
	Skipped      []string `json:"skipped,omitempty"`       // the roles that got nothing because of Failure; set at the end
	Retried      bool     `json:"retried,omitempty"`       // a later attempt has the ID: this one stays only for its callback

	AtMS     int64  `json:"at_ms,omitempty"`    // it does not start before this, and its timeout counts from then; 0 = at once
	Priority int32  `json:"priority,omitempty"` // a higher one starts first
	Ticket   uint64 `json:"ticket,omitempty"`   // counts the attempts that came into the Backlog; 0: it was never there

	Nonce uint32 `json:"nonce,omitempty"` // a random number of the submit that chose the ID; 0: the ID is not remembered
}

// Ended reports whether nothing more becomes of the job, unless it is retried.
func (j *Job) Ended() bool { return j.State != JobScheduled && j.State != JobAccepted }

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
	Node     string `json:"node,omitempty"`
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

	Calling []*Job `json:"calling,omitempty"` // have left Ended, and stay until their callbacks have an outcome

	EndedMS int64 `json:"ended_ms,omitempty"` // when the last job ended

	Backlog *Backlog `json:"backlog,omitempty"` // nil = no job waits
	Window  int      `json:"window,omitempty"`  // how many jobs the tap wants in Open
	Tickets uint64   `json:"tickets,omitempty"` // the Ticket that was given last
	Turns   uint64   `json:"turns,omitempty"`   // how many jobs have become ready

	IDs *JobIDs `json:"ids,omitempty"` // of jobs that have left Ended; nil = none

	openBytes, endedBytes int   // of Open with Calling, and of Ended
	droppedBytes          int   // of the jobs before Ended in its array
	endedTags             []tag // one for each job of Ended
}

// ErrBusy is the refusal of a job for which there is no room.
const ErrBusy = Refusal("the pipeline's buffer is busy, try again later")

// Submit accepts documents as jobs. A job whose ID is known is not accepted again, unless its document is another.
func Submit(pipeline string, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindSubmit, Name: pipeline, Jobs: jobs}
}

// Probe is a Submit without documents, and accepts nothing. It is refused with ErrBusy if the log has none of the jobs. So a node that
// may lag learns whether they exist. A pipeline of "" is any.
func Probe(pipeline string, ids ...string) Command {
	c := Submit(pipeline)
	for _, id := range ids {
		c.Jobs = append(c.Jobs, Job{ID: id})
	}
	return c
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
	if w := j.Backlog.find(id); w != nil {
		return w.job()
	}
	for _, job := range slices.Backward(j.Open) {
		if job.ID == id {
			return job
		}
	}
	for _, list := range [2][]*Job{slices.Collect(j.endedLike([]Job{{ID: id}})), j.Calling} {
		for _, job := range slices.Backward(list) {
			if job.ID == id && !job.Retried {
				return job
			}
		}
	}
	return nil
}

// FindAll returns those of the jobs that are known, by their IDs.
func (j *Jobs) FindAll(jobs []Job) map[string]*Job {
	found := make(map[string]*Job, len(jobs))
	for _, job := range jobs {
		found[job.ID] = nil
		if w := j.Backlog.find(job.ID); w != nil {
			found[job.ID] = w.job()
		}
	}
	for _, list := range [3][]*Job{j.Calling, slices.Collect(j.endedLike(jobs)), j.Open} {
		for _, job := range list {
			if _, wanted := found[job.ID]; wanted && !job.Retried {
				found[job.ID] = job
			}
		}
	}
	return found
}

// All returns the jobs outside the Backlog: those that have ended, then the open ones.
func (j *Jobs) All() []*Job {
	return slices.DeleteFunc(slices.Concat(j.Calling, j.Ended, j.Open), func(job *Job) bool { return job.Retried })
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

// limitsOf returns the limits of a pipeline's jobs; nil: it takes none.
func limitsOf(p topology.Pipeline) *topology.Jobs {
	for _, r := range p.Roles {
		if r.Jobs != nil {
			return r.Jobs
		}
	}
	return nil
}

// editJobs returns a pipeline whose jobs may be changed. It copies what leads there, so that the previous State does not change.
func (s *State) editJobs(name string) (*Pipeline, error) {
	p, err := s.editOpenJobs(name)
	if err == nil {
		p.Jobs.editEnded(0)
	}
	return p, err
}

// editOpenJobs is editJobs for a command that leaves the ended jobs alone.
func (s *State) editOpenJobs(name string) (*Pipeline, error) {
	p := s.editPipeline(name)
	if p == nil {
		return nil, fmt.Errorf("the cluster has no pipeline %s", name)
	}
	jobs := *cmp.Or(p.Jobs, &Jobs{})
	jobs.Open = slices.Clone(jobs.Open)
	p.Jobs = &jobs
	return p, nil
}

// checkAccepts returns why a pipeline accepts no jobs, or nil.
func (p *Pipeline) checkAccepts() error {
	switch {
	case p.Failed != nil:
		return fmt.Errorf("pipeline %s has failed: %s", p.Name, p.Failed.Reason)
	case p.Removed:
		return fmt.Errorf("pipeline %s is being removed", p.Name)
	case limitsOf(p.Pipeline) == nil:
		return fmt.Errorf("pipeline %s takes no jobs: it has no tap: jobs", p.Name)
	}
	return nil
}

// editAccepting is editJobs for a pipeline that accepts jobs. The limit of bytes is lowered to what other pipelines leave.
func (s *State) editAccepting(name string) (jobs *Jobs, limits topology.Jobs, err error) {
	p, err := s.editJobs(name)
	if err != nil {
		return nil, limits, err
	}
	if err := p.checkAccepts(); err != nil {
		return nil, limits, err
	}
	limits = *limitsOf(p.Pipeline)
	limits.Bytes = min(cmp.Or(limits.Bytes, acceptBytesMax), s.leftFor(p.Jobs, acceptBytesMax))
	return p.Jobs, limits, nil
}

// submit carries out Submit and Probe. It accepts all jobs or none.
func (s *State) submit(name string, submitted []Job) error {
	if len(submitted) > 0 && submitted[0].Doc == nil {
		return s.probe(name, submitted)
	}
	jobs, limits, err := s.editAccepting(name)
	if err != nil {
		return err
	}
	return cmp.Or(jobs.submit(submitted, limits)...)
}

// probe carries out Probe.
func (s *State) probe(name string, jobs []Job) error {
	for _, p := range s.Pipelines {
		if p.Jobs == nil || name != "" && p.Name != name {
			continue
		}
		for _, known := range p.Jobs.FindAll(jobs) {
			if known != nil {
				return nil
			}
		}
	}
	return ErrBusy
}

// Accepts returns, for each of the jobs, why a pipeline would refuse it. nil: it would accept the job, or has it already.
func (s *State) Accepts(pipeline string, submitted []Job) ([]error, error) {
	next := *s
	jobs, limits, err := next.editAccepting(pipeline)
	if err != nil {
		return nil, err
	}
	return jobs.submit(submitted, limits), nil
}

// submit accepts jobs, and returns an error for each.
func (j *Jobs) submit(submitted []Job, limits topology.Jobs) []error {
	known := j.FindAll(submitted)
	errs := make([]error, len(submitted))
	for i, job := range submitted {
		if old := known[job.ID]; old == nil {
			known[job.ID], errs[i] = j.accept(&job, limits)
		} else {
			errs[i] = checkSameDoc(old, &job)
		}
	}
	return errs
}

// accept makes a job the next one, or returns ErrBusy.
func (j *Jobs) accept(job *Job, limits topology.Jobs) (*Job, error) {
	next := &Job{
		ID: job.ID, Number: j.Last + 1, Attempt: job.Attempt + 1, Doc: job.Doc, AcceptedMS: job.AcceptedMS, State: JobAccepted,
		TimeoutMS: cmp.Or(job.TimeoutMS, limits.Timeout.Milliseconds()), AllowPartial: job.AllowPartial || limits.Partial,
		Callback: job.Callback,
	}
	bytes := j.openBytes + next.bytes()
	if len(j.Open) >= limits.Max || bytes > limits.Bytes {
		return nil, ErrBusy
	}
	j.Last, j.Open, j.openBytes = next.Number, append(j.Open, next), bytes
	return next, nil
}

// retry carries out Retry.
func (s *State) retry(name string, which []Job) error {
	if len(which) != 1 {
		return errors.New("retry a job: none is named")
	}
	jobs, limits, err := s.editAccepting(name)
	if err != nil {
		return err
	}
	now := jobs.Find(which[0].ID)
	if now != nil && (now.Number > which[0].Number || now.Number == 0) {
		return nil // the command comes again
	}
	if i := slices.Index(jobs.Ended, now); i >= 0 {
		jobs.Ended, jobs.endedBytes = slices.Delete(jobs.Ended, i, i+1), jobs.endedBytes-now.bytes()
		jobs.retag()
	} else if i := slices.Index(jobs.Calling, now); i >= 0 {
		jobs.dropCalling(i)
	} else {
		return fmt.Errorf("job %s has not ended, or is not known any more", which[0].ID)
	}
	before, again := *now, *now
	before.Retried, again.AcceptedMS = true, which[0].AcceptedMS
	if s.keepsCalling() {
		jobs.keepCalling(&before)
	}
	_, err = jobs.accept(&again, limits)
	return err
}
