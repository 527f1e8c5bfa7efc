package state

import (
	"errors"
	"fmt"
)

const kindReplace Kind = "replace"

// JobVersion changes whenever a job is replaced, retried, due, opened or ended. The zero value is that of no job.
type JobVersion struct {
	Nonce   uint32   `json:"nonce,omitempty"`
	Attempt int      `json:"attempt,omitempty"`
	State   JobState `json:"state,omitempty"`
	Open    bool     `json:"open,omitempty"` // the tap has it
}

// Version returns the version of a job, which may be nil.
func (j *Job) Version() JobVersion {
	if j == nil {
		return JobVersion{}
	}
	return JobVersion{Nonce: j.Nonce, Attempt: j.Attempt, State: j.State, Open: j.Number != 0 && !j.Ended()}
}

// Replace is Enqueue for a job with a Nonce that takes the place of its Holder. A waiting holder is dropped, and an ended one gets a new
// attempt. It is refused if the holder is open, or is not as its proposer has seen it. So the proposer knows what it has replaced, and a
// late copy of the command changes nothing. It raises the rules, so all nodes must know NewestRules.
func Replace(pipeline string, job Job, seen JobVersion) Command {
	return Command{Version: commandVersion, Kind: kindReplace, Name: pipeline, Jobs: []Job{job}, Seen: seen}
}

// replace carries out Replace.
func (q *queue) replace(c Command) error {
	if len(c.Jobs) != 1 || c.Jobs[0].Nonce == 0 {
		return errors.New("replace a job: none is named")
	}
	limits, err := q.limits()
	if err != nil {
		return err
	}
	job := c.Jobs[0]
	old := q.Holder(&job)
	version := old.Version()
	switch {
	case version.Nonce == job.Nonce:
		return nil // the command comes again
	case version != c.Seen || version.Open:
		return fmt.Errorf("job %s has changed meanwhile: try again", job.ID)
	case q.state.fenced(c, q.Jobs):
		return ErrBusy
	case old == nil:
		return q.add(job, limits)
	case old.Ended():
		q.dropEnded(map[*Job]bool{old: true})
		return q.addAfter(*old, job, limits)
	}
	q.Backlog.remove(q.Backlog.find(job.ID))
	job.Attempt = old.Attempt - 1 // That attempt never began.
	return q.add(job, limits)
}
