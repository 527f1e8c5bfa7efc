package state

import (
	"errors"
	"fmt"
)

const kindReplaceJob Kind = "replace"

// JobVersion identifies a state of a job for the compare-and-swap in Replace.
//
// A job first waits in the backlog. It is then opened, which gives it a Number and lets the pipeline's tap read it. The
// job stays open until it ends, for example by succeeding or failing.
//
// The version changes whenever the job is replaced, is retried, reaches its scheduled time, is opened or ends. The zero
// value stands for a job that does not exist.
type JobVersion struct {
	Nonce   uint32   `json:"nonce,omitempty"` // random ID of the submission that created the job
	Attempt int      `json:"attempt,omitempty"`
	State   JobState `json:"state,omitempty"`
	Open    bool     `json:"open,omitempty"` // the job has been opened, and has not ended
}

// Version returns the job's current version. The receiver may be nil.
func (j *Job) Version() JobVersion {
	if j == nil {
		return JobVersion{}
	}
	return JobVersion{Nonce: j.Nonce, Attempt: j.Attempt, State: j.State, Open: j.Number != 0 && !j.Ended()}
}

// Replace returns a command that enqueues job in place of the existing job with the same ID. A waiting job is dropped,
// and an ended job gets a new attempt. job must have a Nonce, the random number that identifies its submission.
//
// The command is a compare-and-swap: it is rejected if the existing job is open, or is not at the expected version.
// The proposer therefore knows what it has replaced, and a delayed duplicate of the command has no effect.
// Applying the command raises the cluster's feature version.
func Replace(pipeline string, job Job, expected JobVersion) Command {
	return Command{Version: commandVersion, Kind: kindReplaceJob, Name: pipeline, Jobs: []Job{job}, Seen: expected}
}

// applyReplace applies a Replace command to q, a writable copy of the pipeline's jobs.
func (q *queueEditor) applyReplace(c Command) error {
	if len(c.Jobs) != 1 || c.Jobs[0].Nonce == 0 {
		return errors.New("replace a job: none is named")
	}
	limits, err := q.effectiveLimits()
	if err != nil {
		return err
	}
	job := c.Jobs[0]
	old := q.Holder(&job) // the existing job with this ID, or nil
	version := old.Version()
	switch {
	case version.Nonce == job.Nonce:
		return nil // duplicate of a command that was already applied
	case version != c.Seen || version.Open: // Seen is the version that the proposer expects
		return fmt.Errorf("job %s has changed meanwhile: try again", job.ID)
	// Since this command was created, another submission of the job may have been rejected with ErrBusy. The client then
	// believes that the job was not added, so this delayed command must not add it after all.
	case q.state.isFencedOff(c, q.Jobs):
		return ErrBusy
	case old == nil:
		return q.addAttempt(job, limits)
	case old.Ended():
		q.removeEnded(map[*Job]bool{old: true})
		return q.addRetry(*old, job, limits)
	}
	q.Backlog.remove(q.Backlog.find(job.ID))
	// The old job was still waiting, so its attempt never started. Reuse that attempt's number, which addAttempt increments.
	job.Attempt = old.Attempt - 1
	return q.addAttempt(job, limits)
}
