package cli

import (
	"context"
	"fmt"
	"strings"

	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/internal/run"
	"weir/node/api"
)

// maxListedJobs is the most job IDs that the error of awaitOtherJobs lists for each state.
const maxListedJobs = 20

// awaitOtherJobs keeps "weir run --submit" alive after ownJob, the job of --submit, has finished. That job may have
// submitted further jobs, which would be abandoned if the run exited.
//
// awaitOtherJobs polls until no job of the pipeline is running or ready to run. It returns an error that lists the
// other jobs that failed or timed out, and those that are scheduled for later.
func awaitOtherJobs(ctx context.Context, client *jobClient, ownJob api.Job) error {
	for {
		var list api.Jobs
		if err := client.callWithRetry(ctx, api.Path("GET /v1/jobs?pipeline=%s&limit=1", ownJob.Pipeline), nil, &list); err != nil {
			return err
		}
		// A job in the state "accepted" is ready to run. Counts covers all jobs, regardless of the limit in the request.
		if list.Counts["accepted"]+list.Counts[api.JobRunning] > 0 {
			if err := wait.Sleep(ctx, run.MaxPollInterval); err != nil {
				return err
			}
			continue
		}
		var lines []string
		for _, state := range []string{"failed", "timed out", "scheduled"} {
			if list.Counts[state] == 0 {
				continue
			}
			ids, err := otherJobIDs(ctx, client, ownJob, state)
			if err != nil {
				return err
			}
			if state == "scheduled" && len(ids) == 0 { // the scheduled jobs have just become due
				return awaitOtherJobs(ctx, client, ownJob)
			}
			lines = appendJobIDs(lines, state, ids)
		}
		if len(lines) == 0 {
			return nil
		}
		return exitcode.Errorf(exitcode.Failed, "some jobs that this run accepted are not done; only --data-dir keeps them for a run without --submit\n%s",
			strings.Join(lines, "\n"))
	}
}

// otherJobIDs returns the IDs of the jobs in the given state, except for ownJob and for jobs that ended in an earlier
// run.
func otherJobIDs(ctx context.Context, client *jobClient, ownJob api.Job, state string) (ids []string, err error) {
	for after := ""; ; {
		var list api.Jobs
		params := encodeQuery(map[string]string{"pipeline": ownJob.Pipeline, "state": state, "limit": "1000", "after": after})
		if err := client.callWithRetry(ctx, "GET /v1/jobs"+params, nil, &list); err != nil {
			return nil, err
		}
		for _, job := range list.Jobs {
			if job.ID != ownJob.ID && (!job.Ended() || job.EndedMS >= ownJob.AcceptedMS) {
				ids = append(ids, job.ID)
			}
		}
		if after = list.Next; after == "" {
			return ids, nil
		}
	}
}

// appendJobIDs appends a line that lists the jobs in one state, unless there are none.
func appendJobIDs(lines []string, state string, ids []string) []string {
	if len(ids) == 0 {
		return lines
	}
	line := fmt.Sprintf("%s %s: %s", formatPlural(uint64(len(ids)), "job"), state, strings.Join(ids[:min(len(ids), maxListedJobs)], ", "))
	if len(ids) > maxListedJobs {
		line += ", ..."
	}
	return append(lines, line)
}
