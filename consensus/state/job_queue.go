package state

import (
	"cmp"
	"fmt"
	"slices"

	"weir/topology"
)

// This file applies the commands of the job queue. From feature version 4 on, a submitted job waits in its pipeline's
// Backlog. The job is opened, that is, handed to the tap, only when the pipeline can take it:
//
//	Enqueue ──> scheduled ──(1)──> ready ──(2)──> Jobs.Open ──(3)──> Jobs.Ended
//
//  1. A Release command, which carries the current time, finds the job due. A job without a delay starts out ready.
//  2. Fewer jobs are open than the limit Jobs.Window allows. The job gets its Number, and the tap reads it.
//  3. A JobUpdate reports that the job has ended. The job moves to Jobs.Ended, a list of limited size that is called the
//     job history.
//
// A job may have a callback: a URL to which it is posted once it has ended. Until that has happened, the job is
// retained, and counts against the same size limit as the open jobs.
//
// Applying any command of this file raises the cluster's feature version to at least 4, so all nodes must support it.

const (
	kindEnqueueJobs Kind = "enqueue"
	kindRequeueJobs Kind = "requeue"
	kindCancelJobs  Kind = "cancel"
	kindReleaseJobs Kind = "release"

	// JobsMaxUnset is stored as the limit on the number of jobs (topology.Jobs.Max) if the pipeline file sets no limits. It
	// was the default before release 0.4.0. The limit that actually applies in that case is JobsMaxDefault.
	JobsMaxUnset   = 10_000
	JobsMaxDefault = 100_000
	// BacklogBytesDefault is the default limit on the total size of a pipeline's unfinished jobs.
	BacklogBytesDefault = 512 << 20
	// maxTotalBacklogBytes is the limit for all pipelines together.
	maxTotalBacklogBytes = 4 << 30
)

// Enqueue returns a command that adds jobs to the backlog. A job whose ID exists is not added again. A job whose
// earliest start (AtMS) is later than its AcceptedMS is scheduled for that time.
func Enqueue(pipeline string, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindEnqueueJobs, Name: pipeline, Jobs: jobs}
}

// Requeue returns a command that makes scheduled jobs ready immediately, and enqueues ended jobs as new attempts. It
// skips a job whose Attempt or State is no longer the one given here. If any new attempt would exceed the limits of the
// backlog, the command changes nothing.
func Requeue(pipeline string, nowMS int64, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindRequeueJobs, Name: pipeline, Jobs: jobRefs(jobs), NowMS: nowMS}
}

// Cancel returns a command that cancels waiting or open jobs. It skips a job whose given Attempt has already ended. It
// is rejected with ErrBusy while there is no space to retain the jobs for their callbacks.
func Cancel(pipeline string, nowMS int64, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindCancelJobs, Name: pipeline, Jobs: jobRefs(jobs), NowMS: nowMS}
}

// jobRefs returns copies of jobs with only the fields that identify an attempt and its state.
func jobRefs(jobs []Job) []Job {
	refs := make([]Job, len(jobs))
	for i, j := range jobs {
		refs[i] = Job{ID: j.ID, Attempt: j.Attempt, State: j.State}
	}
	return refs
}

// queueEditor holds a writable copy of a pipeline's jobs while one command is applied to them.
type queueEditor struct {
	*Jobs
	state          *State
	pipeline       *Pipeline
	endUpdates     []JobUpdate // updates that end open jobs, applied after the command
	endedInBacklog []*Job      // jobs that the command ended without opening them
}

// editQueue returns an editor for the named pipeline. It copies the pipeline, its Jobs and its Backlog on write, so
// that the previous State is not modified.
func (s *State) editQueue(name string) (*queueEditor, error) {
	p, err := s.mutableOpenJobs(name) // copies everything except the job history and the backlog
	if err != nil {
		return nil, err
	}
	p.Jobs.Backlog = p.Jobs.Backlog.mutableCopy()
	return &queueEditor{Jobs: p.Jobs, state: s, pipeline: p}, nil
}

// applyQueueCommand applies Enqueue, Requeue, Cancel, Release or Replace, and returns the jobs that the command ended.
// Replace swaps a job that is not open for another one with the same ID.
func (s *State) applyQueueCommand(c Command) (endedJobBatch, error) {
	q, err := s.editQueue(c.Name)
	if err != nil {
		return endedJobBatch{}, err
	}
	switch c.Kind {
	case kindEnqueueJobs:
		err = q.applyEnqueue(c)
	case kindReplaceJob:
		err = q.applyReplace(c)
	case kindRequeueJobs:
		err = q.applyRequeue(c.Jobs, c.NowMS)
	case kindCancelJobs:
		err = q.applyCancel(c.Jobs, c.NowMS)
	case kindReleaseJobs:
		q.applyRelease(c.Window, c.NowMS)
	}
	q.dropEmptyBacklog()
	if err != nil || len(q.endUpdates)+len(q.endedInBacklog) == 0 {
		return endedJobBatch{}, err
	}
	// The previous State shares the history, so copy it, with capacity for the new entries.
	q.cloneHistory(len(q.endedInBacklog))
	for _, job := range q.endedInBacklog {
		q.appendToHistory(job)
	}
	ended, err := s.applyJobUpdates(c.Name, q.endUpdates) // also trims the history
	return endedJobBatch{c.Name, append(q.endedInBacklog, ended.jobs...)}, err
}

func (q *queueEditor) dropEmptyBacklog() {
	if q.Backlog.Len() == 0 {
		q.Backlog = nil
	}
}

// Enqueues checks whether Enqueue would accept the jobs, without changing s. It returns for each job why it would be
// rejected, or nil.
func (s *State) Enqueues(pipeline string, submitted []Job) ([]error, error) {
	next := *s
	q, err := next.editQueue(pipeline)
	if err != nil {
		return nil, err
	}
	return q.enqueue(submitted)
}

// applyEnqueue applies Enqueue. The entire command is rejected if any of its jobs is.
//
// A command may also be delayed. Meanwhile its client may have submitted the same job through another node, and been told
// that the queue is busy. The job must not run after that, so isFencedOff detects such a command, and it is rejected too.
func (q *queueEditor) applyEnqueue(c Command) error {
	if q.state.isFencedOff(c, q.Jobs) {
		return ErrBusy
	}
	rejections, err := q.enqueue(c.Jobs)
	return cmp.Or(err, cmp.Or(rejections...))
}

// enqueue adds jobs to the backlog, and returns an error or nil for each. A job whose ID exists is not added again,
// and is an error only if its document differs.
func (q *queueEditor) enqueue(submitted []Job) ([]error, error) {
	limits, err := q.effectiveLimits()
	if err != nil {
		return nil, err
	}
	existing := q.FindAll(submitted)
	rejections := make([]error, len(submitted))
	for i := range submitted {
		job := &submitted[i]
		// The State has a job in full until it is dropped from the job history. After that, q.IDs has only a summary of it.
		stored, summary := existing[job.ID], q.IDs.find(job)
		switch {
		case stored != nil:
			rejections[i] = checkSameDoc(stored, job)
		case summary == nil:
			rejections[i] = q.addAttempt(*job, limits)
			if rejections[i] == nil {
				existing[job.ID] = job
			}
		case summary.docHash != docHash(job.Doc):
			rejections[i] = docConflictError(job.ID)
		}
	}
	return rejections, nil
}

func checkSameDoc(old, job *Job) error {
	if string(old.Doc) != string(job.Doc) {
		return docConflictError(job.ID)
	}
	return nil
}

func docConflictError(id string) error {
	return fmt.Errorf("job %s was submitted before with another document", id)
}

// effectiveLimits returns the pipeline's job limits with defaults applied, or an error if it accepts no jobs. Bytes is
// capped at the space that the other pipelines leave.
func (q *queueEditor) effectiveLimits() (topology.Jobs, error) {
	if err := q.pipeline.checkAcceptsJobs(); err != nil {
		return topology.Jobs{}, err
	}
	limits := *jobLimits(q.pipeline.Pipeline)
	if limits.Max == JobsMaxUnset && limits.Bytes == 0 {
		limits.Max = JobsMaxDefault
	}
	limits.Bytes = int(min(int64(cmp.Or(limits.Bytes, BacklogBytesDefault)), q.state.backlogCapacity(q.Jobs)))
	return limits, nil
}

// addAttempt adds the next attempt of a job to the backlog, or returns ErrBusy if that would exceed the limits.
func (q *queueEditor) addAttempt(job Job, limits topology.Jobs) error {
	job.Attempt++
	// A job's Ticket is its sequence number in the order of arrival, and Tickets is the last one that was assigned.
	job.Ticket = q.Tickets + 1
	job.TimeoutMS = cmp.Or(job.TimeoutMS, limits.Timeout.Milliseconds())
	// limits.Partial is the pipeline's setting for all of its jobs.
	job.AllowPartial = job.AllowPartial || limits.Partial
	if !q.state.RemembersIDs() {
		// The Nonce is a random ID of the submission. Older feature versions, which keep no summaries of jobs, do not store it.
		job.Nonce = 0
	}
	w := newWaitingJob(&job)
	if q.Backlog.Len()+len(q.Open) >= limits.Max || q.Backlog.totalBytes+int64(q.openBytes+w.accountedBytes()) > int64(limits.Bytes) {
		return ErrBusy
	}
	q.Tickets++
	if job.AtMS <= job.AcceptedMS {
		q.ReadyCount++
		w.readySeq = q.ReadyCount
	}
	q.Backlog.add(w)
	return nil
}

func (q *queueEditor) applyRequeue(refs []Job, nowMS int64) error {
	limits, err := q.effectiveLimits()
	if err != nil {
		return err
	}
	existing := q.FindAll(refs)
	retried := make(map[*Job]bool)
	var prevAttempts []*Job
	for _, ref := range refs {
		job := existing[ref.ID]
		delete(existing, ref.ID) // the command may list a job twice
		switch {
		// Skip a job that has changed, or that is ready or open already (JobAccepted).
		case job == nil || job.Attempt != ref.Attempt || job.State != ref.State || job.State == JobAccepted:
		case job.State == JobScheduled:
			q.makeReady(q.Backlog.find(job.ID), nowMS)
		default:
			retried[job] = true
			prevAttempts = append(prevAttempts, job)
		}
	}
	q.removeEnded(retried)
	for _, job := range prevAttempts {
		next := *job
		next.AcceptedMS, next.AtMS = nowMS, 0
		err := q.addRetry(*job, next, limits)
		if err != nil {
			return err
		}
	}
	return nil
}

// addRetry adds next as the attempt that follows the ended attempt prev, which is retained if its callback is pending.
// The caller must have removed prev with removeEnded.
func (q *queueEditor) addRetry(prev, next Job, limits topology.Jobs) error {
	prev.Retried = true
	q.retainForCallback(&prev)
	next.Attempt = prev.Attempt
	err := q.addAttempt(next, limits)
	if err == nil && prev.callbackPending() && q.openBytes > q.state.openCapacity(q.Jobs, maxOpenBytes) {
		return ErrBusy
	}
	return err
}

// removeEnded removes jobs from the history, and from the jobs that are retained for their callbacks.
func (q *queueEditor) removeEnded(remove map[*Job]bool) {
	q.cloneHistory(0)
	q.Ended = slices.DeleteFunc(q.Ended, func(job *Job) bool {
		if remove[job] {
			q.endedBytes -= job.accountedBytes()
		}
		return remove[job]
	})
	// The job history is searched through a parallel slice of hashes of the job IDs, which must be rebuilt.
	q.rehashHistory()
	for i := len(q.PendingCallbacks) - 1; i >= 0; i-- {
		if remove[q.PendingCallbacks[i]] {
			q.removeRetained(i)
		}
	}
}

func (q *queueEditor) applyCancel(refs []Job, nowMS int64) error {
	attempts := make(map[string]int, len(refs))
	for _, ref := range refs {
		attempts[ref.ID] = ref.Attempt
	}
	for _, job := range q.Open {
		if attempts[job.ID] == job.Attempt {
			q.endUpdates = append(q.endUpdates, JobUpdate{Number: job.Number, Ended: JobCancelled, AtMS: nowMS})
		}
	}
	for _, ref := range refs {
		if w := q.Backlog.find(ref.ID); w != nil && int(w.attempt) == ref.Attempt && !q.endWaitingJob(w, JobCancelled, nowMS) {
			return ErrBusy
		}
	}
	return nil
}

// endWaitingJob ends a job that is in the backlog. It returns false if there is no space to retain the job for its
// callback.
//
// A callback's outcome is reported by job Number, which a job gets only when it is opened. A job with a callback is
// therefore opened and ended in one step. Other jobs go straight to the history without a Number, because the tap
// would have to skip over each Number whose job it never reads.
func (q *queueEditor) endWaitingJob(w *waitingJob, state JobState, nowMS int64) bool {
	if w.callback() == "" {
		q.Backlog.remove(w)
		job := w.toJob()
		job.State, job.EndedMS = state, nowMS
		q.endedInBacklog = append(q.endedInBacklog, job)
		return true
	}
	// New jobs are opened only until the open jobs take maxAcceptBytes. For ending a job, the limit is higher by the maximum
	// size of one log entry.
	if q.openBytes+w.accountedBytes() > q.state.openCapacity(q.Jobs, maxAcceptBytes+EntryBytesMax) {
		return false
	}
	q.openJob(w)
	q.endUpdates = append(q.endUpdates, JobUpdate{Number: q.Last, Ended: state, AtMS: nowMS}) // Last is the number that openJob has just assigned
	return true
}
