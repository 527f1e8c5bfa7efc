package queue

import (
	"context"
	"errors"
	"net/http"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/api"
)

// This file handles submissions whose job ID was chosen by the client. Such an ID is an idempotency key: a job with the
// same ID may already exist, and the submission then either returns that job or replaces it.
//
// Each such submission puts a random Nonce into its job. By comparing nonces, it can tell whether the job in the
// replicated State is its own or an earlier one. A job's Version consists of that nonce and of how far the job has got,
// and so changes whenever the job is replaced or advances.
//
// The State retains only the most recently ended jobs, which are called the history here. Of an older job it keeps a
// stub, which has little more than the ID.

// maxReplaceAttempts bounds the compare-and-swap retries of replaceJob while other nodes keep changing the job.
const maxReplaceAttempts = 100

// existingJob returns the job in s that has the submission's ID, or nil. If the job has left the history of ended jobs,
// the result is a stub without a document.
func existingJob(s *state.State, sub *submission) *state.Job {
	p, _ := s.Pipeline(sub.pipeline)
	return p.Jobs.Holder(&sub.job) // Holder finds the job that has the same ID.
}

// existingFullJob is like existingJob, but returns the complete job instead of a stub if this node has a copy. The node
// copies a job when it ends, if a caller is waiting for it, and m.log.Awaited returns that copy.
func (m *Manager) existingFullJob(s *state.State, sub *submission) *state.Job {
	job := existingJob(s, sub)
	if job != nil && job.Doc != nil {
		return job
	}
	ended := m.log.Awaited(sub.pipeline, sub.job.ID)
	// Use the copy unless the stub belongs to another version of the job.
	if job == nil || ended.Version() == job.Version() {
		return ended
	}
	return job
}

// isCreatorOf reports whether job was created by this submission. Older feature versions drop the Nonce, in which case
// the acceptance time is compared instead.
func (sub *submission) isCreatorOf(job *state.Job) bool {
	if job.Nonce == 0 {
		return job.AcceptedMS == sub.job.AcceptedMS
	}
	return job.Nonce == sub.job.Nonce
}

// toExistingJob returns a job's state, together with the time that is relevant to that state.
func toExistingJob(job *state.Job) *api.ExistingJob {
	existing := &api.ExistingJob{State: string(job.State), TimeMS: job.AcceptedMS}
	switch {
	case job.State == state.JobScheduled:
		existing.TimeMS = job.AtMS // when the job is due
	case job.Ended():
		existing.TimeMS = job.EndedMS
	}
	return existing
}

// describeState formats the result of toExistingJob for an error message.
func describeState(job *state.Job) string {
	existing := toExistingJob(job)
	if job.State == state.JobScheduled {
		return existing.State + " for " + formatUTC(existing.TimeMS)
	}
	return existing.State + " at " + formatUTC(existing.TimeMS)
}

func formatUTC(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

// docConflictError converts the rejection of a job whose ID exists with a different document into an API error.
func docConflictError(rejection error, existing *state.Job) error {
	if existing == nil { // the conflicting job is in the same batch
		// 65 is the exit code for a command-line client (EX_DATAERR).
		return api.Errorf(http.StatusConflict, 65, "%v: choose another id", rejection)
	}
	return api.Errorf(http.StatusConflict, 65, "%v, and was %s: choose another id, or use --replace", rejection, describeState(existing))
}

// enableIDRetention raises the cluster's feature version, so that IDs are remembered after their jobs leave the history.
func (m *Manager) enableIDRetention(ctx context.Context) error {
	if m.log.State().RemembersIDs() {
		return nil
	}
	return m.proposer.Propose(ctx, state.RememberIDs(), (*state.State).RemembersIDs)
}

// replaceJob submits a job in place of the existing one with the same ID, which it stores in sub.replaced. It retries
// if the existing job changes concurrently, and fails if that job has been released to the tap and has not ended.
func (m *Manager) replaceJob(ctx context.Context, sub *submission) error {
	err := m.enableIDRetention(ctx)
	if err != nil {
		return err
	}
	for range maxReplaceAttempts {
		s := m.log.State()
		old := existingJob(s, sub)
		version := old.Version()
		if version.Open { // The job has left the backlog for the tap, and has not ended.
			return api.Conflict.Errorf("job %s was %s, and is running or about to: wait for its end, or weir jobs cancel %s/%[1]s first",
				old.ID, describeState(old), sub.pipeline)
		}
		sub.replaced = old
		// visible is set once this node's State shows that the old job was replaced.
		visible := false
		// A proposal may be sent more than once, and the copies may reach the log out of order. If the log rejects one copy
		// because the pipeline is too busy, an older copy must not succeed afterwards. Fenced adds a fencing token to prevent
		// that. Propose's last argument tests whether a State reflects the command.
		err = m.proposer.Propose(ctx, state.Replace(sub.pipeline, sub.job, version).Fenced(s), func(s *state.State) bool {
			visible = existingJob(s, sub).Version().Nonce != version.Nonce
			return visible
		})
		if err == nil && !visible {
			return notVisibleError(sub.job.ID)
		}
		// Retry only if the log has rejected the command because the job had changed.
		if !isRejection(err) || errors.Is(err, api.ErrBusy) || !m.awaitVersionChange(ctx, sub, version) {
			break
		}
	}
	return err
}

// awaitVersionChange waits briefly for the job with the submission's ID to move on from the given version, and reports
// whether it did. After a failed compare-and-swap, that happens as soon as this node has caught up with the log.
func (m *Manager) awaitVersionChange(ctx context.Context, sub *submission, version state.JobVersion) bool {
	ctx, cancel := m.proposer.WithTimeout(ctx)
	defer cancel()
	// Moved signals each change of the State.
	err := wait.Until(ctx, m.log.Moved, func() bool { return existingJob(m.log.State(), sub).Version() != version })
	return err == nil
}
