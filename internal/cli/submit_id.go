package cli

import (
	"context"
	"fmt"

	"weir/node/api"
)

// A jobRequestFunc sends a request to a node's HTTP API for jobs, with or without retries. route is the method, the path
// and the query. The response is decoded into out.
type jobRequestFunc func(ctx context.Context, route string, body, out any) error

// withRandomIDs sends a request that declares its job IDs to be random. A cluster normally retains the IDs of finished
// jobs, to detect that a user submits the same ID again. A random ID never recurs, so it need not be retained.
func (send jobRequestFunc) withRandomIDs(ctx context.Context, route string, body, out any) error {
	return send(ctx, route+"&random_id=true", body, out)
}

// describeExistingJob explains what "weir submit" did, given that a job with the same ID already existed.
func describeExistingJob(job api.Job) string {
	// job is the node's response to the submission. Its field Existed describes the earlier job with this ID, as it was
	// before the submission.
	existing := job.Existed
	existingState := existing.State + " at " + formatUnixMilli(existing.TimeMS)
	switch existing.State {
	case "scheduled":
		existingState = "scheduled for " + formatUnixMilli(existing.TimeMS)
	case api.JobRunning:
		existingState = "running, accepted at " + formatUnixMilli(existing.TimeMS)
	}
	due := "now"
	if job.AtMS != 0 { // AtMS is the time for which the job is scheduled, if any.
		due = "at " + formatUnixMilli(job.AtMS)
	}
	ended := api.Job{State: existing.State}.Ended()
	switch {
	case existing.Replaced && ended:
		return fmt.Sprintf("job %s (%s) runs again: attempt %d is due %s", job.ID, existingState, job.Attempt, due)
	case existing.Replaced:
		return fmt.Sprintf("job %s (%s) is replaced, and is due %s", job.ID, existingState, due)
	case ended:
		return fmt.Sprintf("job %s already exists (%s), so nothing was submitted: --replace runs it again", job.ID, existingState)
	case existing.State == api.JobRunning:
		return fmt.Sprintf("job %s already exists (%s), so nothing was submitted", job.ID, existingState)
	}
	return fmt.Sprintf("job %s already exists (%s), so nothing was submitted: --replace changes it", job.ID, existingState)
}
