package queue

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"
	"unicode/utf8"

	"weir/consensus/state"
	"weir/internal/base/jsonl"
	"weir/node/api"
	"weir/node/internal/proposal"
)

const (
	// maxJobsPerEntry is the maximum number of jobs in one log entry.
	maxJobsPerEntry = 1024
	// jobOverhead is the size that is counted for a job's fields other than its document and its callback URL.
	jobOverhead = 200
	// maxBatchBytes is the size at which a batch of jobs is closed. A batch can exceed it by one job, and in base64 still
	// stays below the 1 MiB limit of a log entry.
	maxBatchBytes = 512 << 10
)

// submission is a job on its way from a client into the cluster's Raft log. Most of the cost of a commit is for the log
// entry rather than for the jobs in it, so concurrent submissions are committed as a group:
//
//  1. newSubmission validates the request.
//  2. Manager.submissions collects jobs into a batch, for as long as they belong to one pipeline and fit into one entry.
//  3. submitBatch tries the batch against this node's copy of the state, and rejects the jobs for which the pipeline has
//     no capacity. That rejection is called busy.
//  4. proposeJobs commits the others in one entry, and finishSubmissions wakes their callers.
//
// The state keeps ended jobs in a list of bounded size, the job history, from which the oldest drop out.
type submission struct {
	pipeline    string
	job         state.Job
	hasClientID bool          // the client supplied the ID, and may have submitted it before
	done        chan struct{} // closed once err is set
	err         error

	previous     *submission // the job before this one in SubmitAll; if that is rejected as busy, so is this one, to keep their order
	rejectedBusy bool        // the pipeline had no capacity for the job

	replace  bool       // the job replaces any existing job with its ID
	replaced *state.Job // the job that it replaced, or nil
}

// needsIDRetention reports whether the cluster should keep the job's ID for deduplication even after the job has dropped
// out of the job history. Only such a job has a Nonce, a random number that tells this submission from others with the
// same ID.
func (sub *submission) needsIDRetention() bool { return sub.job.Nonce != 0 }

// finishSubmissions completes submissions with err, which may be nil, and wakes their callers.
func finishSubmissions(err error, subs ...*submission) {
	for _, sub := range subs {
		sub.err, sub.rejectedBusy = err, errors.Is(err, api.ErrBusy)
		close(sub.done)
	}
}

// Submit validates a job, and proposes it together with the jobs of concurrent callers. It returns once the job is
// committed.
func (m *Manager) Submit(ctx context.Context, j api.Submit) (api.Job, error) {
	return m.submitWithID(ctx, cmp.Or(j.ID, api.NewJobID()), j)
}

// submitWithID is like Submit, with the job's ID already determined. j.ID is still "" if id was generated.
func (m *Manager) submitWithID(ctx context.Context, id string, j api.Submit) (api.Job, error) {
	sub, err := m.newSubmission(id, j)
	if err != nil {
		return api.Job{}, err
	}
	// Await does not block. It makes this node retain the job's outcome, even if the job drops out of the history, until the
	// function that it returns is called.
	defer m.log.Await(j.Pipeline, id)()
	if !m.submissions.Do(ctx, sub, sub.done, func(subs []*submission) { m.submitBatch(context.WithoutCancel(ctx), subs) }) {
		return api.Job{}, context.Cause(ctx)
	}
	<-sub.done // even if ctx is done: the job is being proposed, and the log responds within seconds
	job, err := m.submitResult(sub)
	// If the ID already existed, job.Existed describes the earlier job. That job is open if it has left the backlog for the
	// tap and has not ended. The state does not show whether an open job is running, so ask the nodes.
	if job.Existed != nil && !job.Existed.Replaced && existingJob(m.log.State(), sub).Version().Open {
		running, _ := m.queryRunningJobs(ctx)
		job.Existed.State = withRunning(job, running[jobKey{job.Pipeline, job.ID}]).State
	}
	return job, err
}

// SubmitAll submits jobs in order, and returns a job or an error for each. Once the log is full or unavailable, it does
// not try the remaining jobs, so that the caller can retry them without breaking their order.
func (m *Manager) SubmitAll(ctx context.Context, all []api.Submit) ([]api.Job, []error) {
	jobs, errs := make([]api.Job, len(all)), make([]error, len(all))
	prepared := make([]*submission, len(all))
	var remaining []*submission
	var last *submission
	for i, j := range all {
		id := cmp.Or(j.ID, api.NewJobID())
		if prepared[i], errs[i] = m.newSubmission(id, j); errs[i] == nil {
			defer m.log.Await(j.Pipeline, id)()
			prepared[i].previous, last = last, prepared[i]
			remaining = append(remaining, last)
		}
	}
	var stopErr error
	for len(remaining) > 0 && stopErr == nil {
		n := 0
		for fits := newBatchFilter(); n < len(remaining) && fits(remaining[n]); {
			n++
		}
		m.submitBatch(context.WithoutCancel(ctx), remaining[:n])
		stopErr = context.Cause(ctx)
		for _, sub := range remaining[:n] {
			if sub.err != nil && (errors.Is(sub.err, api.ErrBusy) || !isRejection(sub.err)) {
				stopErr = sub.err
			}
		}
		remaining = remaining[n:]
	}
	finishSubmissions(stopErr, remaining...)
	for i, sub := range prepared {
		if sub != nil {
			jobs[i], errs[i] = m.submitResult(sub)
		}
	}
	return jobs, errs
}

// isRejection reports whether err proves that the job was not committed, as opposed to leaving that unknown.
func isRejection(err error) bool {
	apiErr, ok := errors.AsType[*api.Error](err)
	return ok && apiErr.Status != http.StatusServiceUnavailable
}

// newSubmission validates a request, and converts it into a submission.
func (m *Manager) newSubmission(id string, j api.Submit) (*submission, error) {
	j.Doc = jsonl.Trim(j.Doc)
	if err := j.Check(); err != nil {
		return nil, err
	}
	if !utf8.Valid(j.Doc) {
		return nil, api.BadData.Errorf("the document is not JSON, since it is not UTF-8%s", jsonl.ErrorHint(j.Doc))
	}
	p, err := m.jobPipeline(m.log.State(), j.Pipeline)
	if err != nil {
		return nil, err
	}
	// Fail fast if this node has lost its leader, since a proposal would search for one for seconds. log.Quorum reports
	// recent contact with a leader. log.Age is the time since the last contact, and negative if there has been none yet.
	if log := m.log; log.Age() > 0 && !log.Quorum() {
		return nil, proposal.NoLeaderError(m.log, m.members)
	}
	var doc bytes.Buffer // on a single line, because programs read one record per line
	if err := json.Compact(&doc, j.Doc); err != nil {
		return nil, err
	}
	if p.RecordMax > 0 && doc.Len() > p.RecordMax { // the tap could not emit it, which would fail the entire pipeline
		// 65 is the exit code for a command-line client (EX_DATAERR).
		return nil, api.Errorf(http.StatusRequestEntityTooLarge, 65,
			"the document has %d bytes, and pipeline %s has a record-max of %d", doc.Len(), p.Name, p.RecordMax)
	}
	now := time.Now()
	sub := &submission{pipeline: j.Pipeline, hasClientID: j.ID != "", replace: j.Replace, done: make(chan struct{}), job: state.Job{
		ID: id, Doc: doc.Bytes(), AcceptedMS: now.UnixMilli(), TimeoutMS: j.Timeout.Milliseconds(),
		Callback: j.Callback, AllowPartial: j.AllowPartial, AtMS: dueMS(j, now), Priority: int32(j.Priority),
	}}
	// RandomID marks an ID that the client generated only to retry this request safely, and that need not be retained.
	if sub.hasClientID && !j.RandomID {
		sub.job.Nonce = 1 + rand.Uint32N(math.MaxUint32)
	}
	return sub, nil
}

// submitResult returns the API result of a finished submission. The caller must not have released its log.Await for the
// job yet, so that the outcome is still available.
func (m *Manager) submitResult(sub *submission) (api.Job, error) {
	if sub.err != nil {
		return api.Job{}, sub.err
	}
	job := m.existingFullJob(m.log.State(), sub)
	if job == nil { // committed, but not yet visible in this node's State
		job = &sub.job
		job.State, job.Attempt = state.JobAccepted, 1
		if job.AtMS > 0 {
			job.State = state.JobScheduled
		}
	}
	// Only a job that has ended and dropped out of the job history lacks its document.
	leftHistory := job.Doc == nil
	out := toAPIJob(sub.pipeline, job, !leftHistory)
	out.Gone = leftHistory
	switch {
	case sub.replaced != nil:
		out.Existed = toExistingJob(sub.replaced)
		out.Existed.Replaced = true
	case sub.needsIDRetention() && !sub.replace && !sub.isCreatorOf(job):
		out.Existed = toExistingJob(job)
	}
	return out, nil
}

// dueMS returns the earliest start time of a job, rounded up to Unix milliseconds, or 0 if it may start immediately.
func dueMS(j api.Submit, now time.Time) int64 {
	at := j.At
	if at.IsZero() {
		at = now.Add(j.Delay)
	}
	if !at.After(now) {
		return 0
	}
	return at.Add(time.Millisecond - 1).UnixMilli()
}

// newBatchFilter returns a stateful predicate that accepts submissions for as long as they belong to one pipeline and
// fit into one log entry. A job that replaces another gets an entry of its own.
func newBatchFilter() func(*submission) bool {
	pipeline, count, size := "", 0, 0
	return func(sub *submission) bool {
		if pipeline = cmp.Or(pipeline, sub.pipeline); sub.pipeline != pipeline || count == maxJobsPerEntry || size >= maxBatchBytes {
			return false
		}
		if sub.replace {
			first := count == 0
			count = maxJobsPerEntry
			return first
		}
		count++
		size += jobOverhead + len(sub.job.Doc) + len(`\u0026`)*len(sub.job.Callback) // assume that JSON escapes every byte of the URL
		return true
	}
}

// submitBatch submits jobs of one pipeline, and finishes each submission with its outcome.
func (m *Manager) submitBatch(ctx context.Context, subs []*submission) {
	if subs[0].replace {
		finishSubmissions(m.replaceJob(ctx, subs[0]), subs[0])
		return
	}
	if slices.ContainsFunc(subs, (*submission).needsIDRetention) {
		if err := m.enableIDRetention(ctx); err != nil {
			finishSubmissions(err, subs...)
			return
		}
	}
	pipeline, jobs := subs[0].pipeline, make([]state.Job, len(subs))
	for i, sub := range subs {
		jobs[i] = sub.job
	}
	s := m.log.State()
	command := state.Enqueue(pipeline)
	rejections, err := s.Enqueues(pipeline, jobs) // a dry run: the log would reject the same jobs, but at the cost of an entry
	var accepted, busy []*submission
	for i, sub := range subs {
		sub.rejectedBusy = err == nil && (errors.Is(rejections[i], state.ErrBusy) || sub.previous != nil && sub.previous.rejectedBusy)
		switch {
		case err != nil:
			finishSubmissions(api.NotYet.Errorf("%v", err), sub) // the pipeline accepts no jobs at present
		// A job with a generated ID is certainly new, so it needs capacity. A job with a client's ID may repeat one that is in
		// the log without this node knowing yet, so the next case saves it for a check with the leader.
		case sub.rejectedBusy && !sub.hasClientID:
			finishSubmissions(api.ErrBusy, sub)
		case sub.rejectedBusy:
			busy = append(busy, sub)
		case rejections[i] != nil:
			finishSubmissions(docConflictError(rejections[i], existingJob(s, sub)), sub)
		default:
			accepted = append(accepted, sub)
		}
	}
	m.proposeJobs(ctx, command, accepted)
	m.rejectUnlessKnown(ctx, command, busy)
}

// proposeJobs proposes jobs of one pipeline in a single entry. If the log rejects the entry, another node has changed
// the queue since the dry run. Some of the jobs may still fit, so each half is then submitted separately.
func (m *Manager) proposeJobs(ctx context.Context, command state.Command, subs []*submission) {
	if len(subs) == 0 {
		return
	}
	// A proposal may be delayed while the client retries, and the retry may be rejected as busy. The delayed entry must not
	// then commit a job whose client was told that it failed. Fenced prevents that by adding this node's log index to the
	// command as a fencing token: after such a rejection, the log also rejects the earlier proposals of the same jobs.
	c := command.Fenced(m.log.State())
	// awaited holds the jobs that must appear in the local state before the proposal counts as applied. A job whose ID is
	// retained may exist from an earlier entry, so each is checked. All other jobs appear together with the last one.
	var awaited []*submission
	for i, sub := range subs {
		c.Jobs = append(c.Jobs, sub.job)
		if sub.needsIDRetention() || i == len(subs)-1 {
			awaited = append(awaited, sub)
		}
	}
	err := m.proposer.Propose(ctx, c, func(s *state.State) bool {
		for len(awaited) > 0 && m.existingFullJob(s, awaited[0]) != nil {
			awaited = awaited[1:]
		}
		return len(awaited) == 0
	})
	if len(subs) > 1 && isRejection(err) {
		m.submitBatch(ctx, subs[:len(subs)/2])
		m.submitBatch(ctx, subs[len(subs)/2:])
		return
	}
	finishSubmissions(err, subs...)
}

// rejectUnlessKnown handles jobs with client IDs for which this node sees no capacity. Such a job may be a repeat of one
// that the log already has, which needs no capacity. This node's state may be stale, so rejectUnlessKnown asks the log
// with state.Probe, a command that adds nothing and fails with ErrBusy if none of the IDs exists. If one does, the
// jobs are proposed after all.
func (m *Manager) rejectUnlessKnown(ctx context.Context, command state.Command, subs []*submission) {
	if len(subs) == 0 {
		return
	}
	var ids []string
	for _, sub := range subs {
		ids = append(ids, sub.job.ID)
	}
	probe := state.Probe(subs[0].pipeline, ids...).Fenced(m.log.State())
	err := m.proposer.Propose(ctx, probe, func(*state.State) bool { return true })
	if err == nil {
		m.proposeJobs(ctx, command, subs)
		return
	}
	finishSubmissions(err, subs...)
}
