package cli

import (
	"context"
	"fmt"

	"weir/node/api"
)

// jobCall is the call or persist of a jobNode.
type jobCall func(ctx context.Context, route string, body, out any) error

// withRandomIDs tells the node that it need not remember the IDs of the jobs. An older node remembers none, and refuses to be told.
func (by jobCall) withRandomIDs(ctx context.Context, route string, body, out any) error {
	err := by(ctx, route+"&random_id=true", body, out)
	if isOlder(err) {
		return by(ctx, route, body, out)
	}
	return err
}

// existedText says what a submit did with an ID that a job had already.
func existedText(job api.Job) string {
	old := job.Existed
	was := old.State + " at " + when(old.TimeMS)
	switch old.State {
	case "scheduled":
		was = "scheduled for " + when(old.TimeMS)
	case api.JobRunning:
		was = "running, accepted at " + when(old.TimeMS)
	}
	due := "now"
	if job.AtMS != 0 {
		due = "at " + when(job.AtMS)
	}
	ended := api.Job{State: old.State}.Ended()
	switch {
	case old.Replaced && ended:
		return fmt.Sprintf("job %s (%s) runs again: attempt %d is due %s", job.ID, was, job.Attempt, due)
	case old.Replaced:
		return fmt.Sprintf("job %s (%s) is replaced, and is due %s", job.ID, was, due)
	case ended:
		return fmt.Sprintf("job %s already exists (%s), so nothing was submitted: --replace runs it again", job.ID, was)
	case old.State == api.JobRunning:
		return fmt.Sprintf("job %s already exists (%s), so nothing was submitted", job.ID, was)
	}
	return fmt.Sprintf("job %s already exists (%s), so nothing was submitted: --replace changes it", job.ID, was)
}
