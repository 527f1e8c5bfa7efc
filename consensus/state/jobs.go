package state

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"weir/topology"
)

// A job is a JSON document that a client submits to a pipeline. The pipeline's tap reads the job from the replicated
// State, and its sink writes the results back, so a job is as durable as the State itself.
//
// A job moves through three collections of Jobs:
//
//  1. Backlog: it waits until its start time has come and the pipeline has capacity for it.
//  2. Open: it is in progress. Opening a job gives it a Number, and makes it available to the tap.
//  3. Ended: it is in the history, a bounded list of finished jobs.
//
// A job may have a callback, an HTTP POST that announces its end. If the job is dropped from the history before that POST
// is made, it waits in a fourth collection, PendingCallbacks.
//
// The commands Submit and Retry, which this file implements, skip the Backlog and open jobs immediately. They occur
// only in stored logs, apart from Probe. job_queue.go has the commands that use the Backlog.

const (
	// JobBytesMax is the maximum size of a job's document, and also of all its results together.
	JobBytesMax = 64 << 10
	// JobUpdatesMax is the maximum number of job updates in one command.
	JobUpdatesMax = 256
)

// JobState is the stage that a job has reached.
type JobState string

// The states of a job.
const (
	JobScheduled JobState = "scheduled" // waiting until AtMS
	JobAccepted  JobState = "accepted"  // ready in the backlog, or open
	JobDone      JobState = "done"
	JobFailed    JobState = "failed"
	JobTimedOut  JobState = "timed out"
	JobCancelled JobState = "cancelled"
)

// Job is a submitted document, with its progress and its outcome.
type Job struct {
	ID         string      `json:"id"`
	Number     uint64      `json:"number"`               // from 1, in the order of opening; new for each attempt; 0 if never opened
	Attempt    int         `json:"attempt"`              // from 1; incremented by each retry
	Doc        []byte      `json:"doc"`                  // JSON, stored as base64 because a RawMessage would turn < into \u003c
	TimeoutMS  int64       `json:"timeout_ms,omitempty"` // 0 means no timeout
	AcceptedMS int64       `json:"accepted_ms"`          // Unix milliseconds
	EndedMS    int64       `json:"ended_ms,omitempty"`
	State      JobState    `json:"state"`
	Results    []JobResult `json:"results,omitempty"`
	Failure    *JobFailure `json:"failure,omitempty"`  // only the first failure is kept
	Steps      []JobStep   `json:"steps,omitempty"`    // when, where and for how long each role has processed the job
	Callback   string      `json:"callback,omitempty"` // URL that the job is posted to when it ends; optional
	Called     string      `json:"called,omitempty"`   // outcome of the callback; "" while it is pending

	AllowPartial bool     `json:"allow_partial,omitempty"` // a job with a result counts as done even if some of its records failed
	Skipped      []string `json:"skipped,omitempty"`       // roles that Failure kept the job from reaching; set at the end
	Retried      bool     `json:"retried,omitempty"`       // superseded by a later attempt, and kept only for its callback

	AtMS     int64  `json:"at_ms,omitempty"`    // earliest start, from which the timeout counts; 0 means immediately
	Priority int32  `json:"priority,omitempty"` // higher priorities start first
	Ticket   uint64 `json:"ticket,omitempty"`   // arrival number of the attempt in the Backlog; 0 if it was never there

	// Nonce is a random number that identifies the submission. It is set only if the submitter chose the ID. After such a
	// job has left the history, its ID is still kept in Jobs.IDs, so that submitting it again does not run it twice.
	Nonce uint32 `json:"nonce,omitempty"`
}

// Ended reports whether the job is in a final state, which only a retry can change.
func (j *Job) Ended() bool { return j.State != JobScheduled && j.State != JobAccepted }

// JobStep records that a role has processed a record of a job. The role need not be a built-in step.
type JobStep struct {
	Role    string `json:"role"`
	Node    string `json:"node"`
	StartMS int64  `json:"start_ms"` // Unix milliseconds, by the clock of Node
	TookMS  int64  `json:"took_ms"`
}

// JobResult is an output of a job that reached the pipeline's sink.
type JobResult struct {
	ID   uint64 `json:"id"` // deduplicates redelivered records
	Body []byte `json:"body"`
	Role string `json:"role,omitempty"` // role that produced it; "" means the tap
}

// JobFailure describes why a job failed, which is normally that one of its records became a dead letter.
type JobFailure struct {
	Role     string `json:"role"`
	Node     string `json:"node,omitempty"`
	Attempts int    `json:"attempts"`
	Reason   string `json:"reason"`
	Stderr   string `json:"stderr,omitempty"`
}

// JobUpdate is an update on a job: a result, a failure, its end, or the outcome of its callback. Number identifies the
// attempt, so an update on an earlier attempt cannot affect a later one.
type JobUpdate struct {
	Number  uint64      `json:"number"`
	Result  *JobResult  `json:"result,omitempty"`
	Failure *JobFailure `json:"failure,omitempty"`
	Steps   []JobStep   `json:"steps,omitempty"` // the roles that processed the record which led to Result or Failure
	// Ended is the job's final state, if this update ends it. JobDone only says that all its records are acked: a job that
	// has a Failure then becomes JobFailed.
	Ended  JobState `json:"ended,omitempty"`
	AtMS   int64    `json:"at_ms,omitempty"`  // time of Ended, in Unix milliseconds
	Called string   `json:"called,omitempty"` // outcome of the callback
}

// Jobs holds all jobs of one pipeline.
type Jobs struct {
	Last  uint64 `json:"last"`  // most recently assigned Job.Number
	Open  []*Job `json:"open"`  // sorted by Number
	Ended []*Job `json:"ended"` // the history, oldest first

	PendingCallbacks []*Job `json:"calling,omitempty"` // jobs that have left Ended, but are retained for their pending callbacks

	EndedMS int64 `json:"ended_ms,omitempty"` // when the most recent job ended

	Backlog *Backlog `json:"backlog,omitempty"` // nil if no job is waiting
	Window  int      `json:"window,omitempty"`  // how many jobs may be open at a time; set by the tap
	Tickets uint64   `json:"tickets,omitempty"` // most recently assigned Job.Ticket, the arrival number in the Backlog
	// ReadyCount counts the jobs in the Backlog that have become ready to start. Jobs of equal priority start in that order.
	ReadyCount uint64 `json:"turns,omitempty"`

	IDs *JobIDs `json:"ids,omitempty"` // IDs of jobs dropped from Ended, kept to detect repeated submissions; nil if none

	openBytes, endedBytes int      // sizes of Open plus PendingCallbacks, and of Ended
	evictedBytes          int      // size of the jobs that were dropped from Ended, but are still in its backing array
	endedHashes           []idHash // hash of the ID of each job in Ended
	evictedFailures       []*Job   // see EvictedFailures
}

// ErrBusy rejects a job or a result for which the State has no space.
const ErrBusy = Rejection("the pipeline's buffer is busy, try again later")

// Submit returns a command that accepts jobs and opens them immediately. A job whose ID exists is not accepted again,
// and the command is rejected if that job's document differs.
func Submit(pipeline string, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindSubmitJobs, Name: pipeline, Jobs: jobs}
}

// Probe returns a command that checks whether any of the jobs exists. A node's own copy of the State may lag, whereas a
// command is applied to the newest State, so a node proposes a Probe before it reports a job as unknown. The command is
// unrelated to health probes.
//
// A Probe is encoded as a Submit without documents, and adds no job. If none of the jobs exists, it is rejected with
// ErrBusy, which here means "not found". An empty pipeline name matches all pipelines.
func Probe(pipeline string, ids ...string) Command {
	c := Submit(pipeline)
	for _, id := range ids {
		c.Jobs = append(c.Jobs, Job{ID: id})
	}
	return c
}

// UpdateJobs returns a command that applies job updates.
func UpdateJobs(pipeline string, updates ...JobUpdate) Command {
	return Command{Version: commandVersion, Kind: kindJobUpdates, Name: pipeline, JobUpdates: updates}
}

// Find returns the current attempt of the job with this ID, or nil if the job is unknown or has left the history.
func (j *Jobs) Find(id string) *Job {
	if j == nil {
		return nil
	}
	if waiting := j.Backlog.find(id); waiting != nil {
		return waiting.toJob()
	}
	for _, job := range slices.Backward(j.Open) {
		if job.ID == id {
			return job
		}
	}
	// historyCandidates narrows the history down to the jobs whose ID hash matches.
	for _, list := range [2][]*Job{slices.Collect(j.historyCandidates([]Job{{ID: id}})), j.PendingCallbacks} {
		for _, job := range slices.Backward(list) {
			if job.ID == id && !job.Retried {
				return job
			}
		}
	}
	return nil
}

// FindAll looks up several jobs by their IDs. In the result, the ID of an unknown job maps to nil.
func (j *Jobs) FindAll(jobs []Job) map[string]*Job {
	found := make(map[string]*Job, len(jobs))
	for _, job := range jobs {
		found[job.ID] = nil
		if waiting := j.Backlog.find(job.ID); waiting != nil {
			found[job.ID] = waiting.toJob()
		}
	}
	for _, list := range [3][]*Job{j.PendingCallbacks, slices.Collect(j.historyCandidates(jobs)), j.Open} {
		for _, job := range list {
			if _, wanted := found[job.ID]; wanted && !job.Retried {
				found[job.ID] = job
			}
		}
	}
	return found
}

// All returns the jobs outside the Backlog: first the ended ones, then the open ones.
func (j *Jobs) All() []*Job {
	return slices.DeleteFunc(slices.Concat(j.PendingCallbacks, j.Ended, j.Open), func(job *Job) bool { return job.Retried })
}

// OpenAt returns the open job with the given Number, or nil.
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

// jobLimits returns the limits on a pipeline's jobs, or nil if the pipeline has no job tap.
func jobLimits(p topology.Pipeline) *topology.Jobs {
	for _, r := range p.Roles {
		if r.Jobs != nil {
			return r.Jobs
		}
	}
	return nil
}

// mutableJobs returns a pipeline whose open jobs and history may be modified. It copies them, so that the previous
// State is unaffected.
func (s *State) mutableJobs(name string) (*Pipeline, error) {
	p, err := s.mutableOpenJobs(name)
	if err == nil {
		p.Jobs.cloneHistory(0)
	}
	return p, err
}

// mutableOpenJobs is like mutableJobs, but does not copy the history.
func (s *State) mutableOpenJobs(name string) (*Pipeline, error) {
	p := s.mutablePipeline(name)
	if p == nil {
		return nil, fmt.Errorf("the cluster has no pipeline %s", name)
	}
	jobs := *cmp.Or(p.Jobs, &Jobs{})
	jobs.Open = slices.Clone(jobs.Open)
	p.Jobs = &jobs
	return p, nil
}

// checkAcceptsJobs returns an error if the pipeline does not currently accept jobs.
func (p *Pipeline) checkAcceptsJobs() error {
	switch {
	case p.Failed != nil:
		return fmt.Errorf("pipeline %s has failed: %s", p.Name, p.Failed.Reason)
	case p.Removed:
		return fmt.Errorf("pipeline %s is being removed", p.Name)
	case jobLimits(p.Pipeline) == nil:
		return fmt.Errorf("pipeline %s takes no jobs: it has no tap: jobs", p.Name)
	}
	return nil
}

// prepareSubmit returns the writable jobs of a pipeline and their limits, or an error if the pipeline does not accept
// jobs. The open jobs of all pipelines share a budget of maxAcceptBytes, so the byte limit is capped at the part that
// the other pipelines do not use.
func (s *State) prepareSubmit(name string) (jobs *Jobs, limits topology.Jobs, err error) {
	p, err := s.mutableJobs(name)
	if err != nil {
		return nil, limits, err
	}
	if err := p.checkAcceptsJobs(); err != nil {
		return nil, limits, err
	}
	limits = *jobLimits(p.Pipeline)
	limits.Bytes = min(cmp.Or(limits.Bytes, maxAcceptBytes), s.sharedBytesAvailable(p.Jobs, maxAcceptBytes))
	return p.Jobs, limits, nil
}

// applySubmit applies Submit or Probe. A submission accepts all of its jobs or none.
func (s *State) applySubmit(name string, submitted []Job) error {
	if len(submitted) > 0 && submitted[0].Doc == nil {
		return s.applyProbe(name, submitted)
	}
	jobs, limits, err := s.prepareSubmit(name)
	if err != nil {
		return err
	}
	return cmp.Or(jobs.acceptAll(submitted, limits)...)
}

func (s *State) applyProbe(name string, jobs []Job) error {
	for _, p := range s.Pipelines {
		if p.Jobs == nil || name != "" && p.Name != name {
			continue
		}
		for _, job := range p.Jobs.FindAll(jobs) {
			if job != nil {
				return nil
			}
		}
	}
	return ErrBusy
}

// acceptAll opens those of the submitted jobs that do not exist yet, and returns an error or nil for each.
func (j *Jobs) acceptAll(submitted []Job, limits topology.Jobs) []error {
	existing := j.FindAll(submitted)
	errs := make([]error, len(submitted))
	for i, job := range submitted {
		if old := existing[job.ID]; old == nil {
			existing[job.ID], errs[i] = j.openAttempt(&job, limits)
		} else {
			errs[i] = checkSameDoc(old, &job)
		}
	}
	return errs
}

// openAttempt opens the next attempt of a job under the next Number, or returns ErrBusy if that would exceed the limits.
func (j *Jobs) openAttempt(job *Job, limits topology.Jobs) (*Job, error) {
	next := &Job{
		ID: job.ID, Number: j.Last + 1, Attempt: job.Attempt + 1, Doc: job.Doc, AcceptedMS: job.AcceptedMS, State: JobAccepted,
		TimeoutMS: cmp.Or(job.TimeoutMS, limits.Timeout.Milliseconds()), AllowPartial: job.AllowPartial || limits.Partial,
		Callback: job.Callback,
	}
	bytes := j.openBytes + next.accountedBytes()
	if len(j.Open) >= limits.Max || bytes > limits.Bytes {
		return nil, ErrBusy
	}
	j.Last, j.Open, j.openBytes = next.Number, append(j.Open, next), bytes
	return next, nil
}

func (s *State) applyRetry(name string, refs []Job) error {
	if len(refs) != 1 {
		return errors.New("retry a job: none is named")
	}
	jobs, limits, err := s.prepareSubmit(name)
	if err != nil {
		return err
	}
	current := jobs.Find(refs[0].ID)
	// Number 0 is an attempt that has not been opened, which can only be a later one.
	if current != nil && (current.Number > refs[0].Number || current.Number == 0) {
		return nil // duplicate command: a later attempt exists
	}
	// Remove the ended attempt from the collection that holds it, which is either Ended or PendingCallbacks.
	if i := slices.Index(jobs.Ended, current); i >= 0 {
		jobs.Ended, jobs.endedBytes = slices.Delete(jobs.Ended, i, i+1), jobs.endedBytes-current.accountedBytes()
		jobs.rehashHistory()
	} else if i := slices.Index(jobs.PendingCallbacks, current); i >= 0 {
		jobs.removeRetained(i)
	} else {
		return fmt.Errorf("job %s has not ended, or is not known any more", refs[0].ID)
	}
	prev, next := *current, *current
	prev.Retried, next.AcceptedMS = true, refs[0].AcceptedMS
	// If the cluster's feature version supports Jobs.PendingCallbacks, the old attempt waits there for a pending callback.
	if s.retainsForCallbacks() {
		jobs.retainForCallback(&prev)
	}
	_, err = jobs.openAttempt(&next, limits)
	return err
}
