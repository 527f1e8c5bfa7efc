package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/internal/run"
	"weir/node/api"
)

// maxListedJobs is the most job IDs that the error of awaitOtherJobs lists for each state.
const maxListedJobs = 20

// awaitOtherJobs implements the end of "weir run --submit JSON", which starts a pipeline and submits one job to it, the
// initial job. That job has finished, but it may have submitted further jobs, which would be abandoned if the run
// exited.
//
// awaitOtherJobs polls until no job of the pipeline is running or ready to run. It returns an error that lists the
// other jobs that failed or timed out, and those that are scheduled for later. If ctx is canceled first, the error also
// counts those that had not finished.
func awaitOtherJobs(ctx context.Context, client *jobClient, initialJob api.Job) error {
	others := otherJobs{client: client, initialJob: initialJob, ids: make(map[string][]string)}
	for {
		done, err := others.poll(ctx)
		if err == nil && !done {
			err = wait.Sleep(ctx, run.MaxPollInterval)
		}
		switch {
		case done || ctx.Err() != nil:
			return others.summary()
		case err != nil:
			return err
		}
	}
}

// otherJobs tracks the jobs of a run that have not succeeded, except for the initial job.
type otherJobs struct {
	client     *jobClient
	initialJob api.Job

	ids        map[string][]string // by state, sorted
	unfinished int                 // the number of jobs that were running or ready to run at the last poll
}

// poll updates o.ids and o.unfinished, and reports whether no job is left to wait for. It accumulates the IDs of failed
// jobs over all polls, because the cluster remembers only a limited number of finished jobs.
func (o *otherJobs) poll(ctx context.Context) (done bool, err error) {
	var list api.Jobs
	if err := o.client.callWithRetry(ctx, api.Path("GET /v1/jobs?pipeline=%s&limit=1", o.initialJob.Pipeline), nil, &list); err != nil {
		return false, err
	}
	// A job in the state "accepted" is ready to run. Counts covers all jobs, regardless of the limit in the request.
	o.unfinished = list.Counts["accepted"] + list.Counts[api.JobRunning]
	for _, state := range []string{"failed", "timed out"} {
		if list.Counts[state] == 0 {
			continue
		}
		ids, err := otherJobIDs(ctx, o.client, o.initialJob, state)
		if err != nil {
			return false, err
		}
		o.ids[state] = slices.Compact(slices.Sorted(slices.Values(append(ids, o.ids[state]...))))
	}
	if o.unfinished > 0 || list.Counts["scheduled"] == 0 {
		return o.unfinished == 0, nil
	}
	o.ids["scheduled"], err = otherJobIDs(ctx, o.client, o.initialJob, "scheduled")
	// The run does not wait for jobs that are scheduled for later. But if the list is empty, the jobs that were counted
	// above have become due in the meantime, and the run must wait for them after all.
	return len(o.ids["scheduled"]) > 0, err
}

// summary returns an error that describes the jobs that have not succeeded, or nil if there are none.
func (o *otherJobs) summary() error {
	var lines []string
	for _, state := range []string{"failed", "timed out", "scheduled"} {
		lines = appendJobIDs(lines, state, o.ids[state])
	}
	if o.unfinished > 0 {
		lines = append(lines, formatPlural(uint64(o.unfinished), "job")+" had not finished")
	}
	if len(lines) == 0 {
		return nil
	}
	return exitcode.Errorf(exitcode.Failed, "some jobs that this run accepted are not done; only --data-dir keeps them for a run without --submit\n%s",
		strings.Join(lines, "\n"))
}

// otherJobIDs returns the IDs of the jobs in the given state, except for initialJob and for jobs that ended in an
// earlier run.
func otherJobIDs(ctx context.Context, client *jobClient, initialJob api.Job, state string) (ids []string, err error) {
	for after := ""; ; {
		var list api.Jobs
		params := encodeQuery(map[string]string{"pipeline": initialJob.Pipeline, "state": state, "limit": "1000", "after": after})
		if err := client.callWithRetry(ctx, "GET /v1/jobs"+params, nil, &list); err != nil {
			return nil, err
		}
		for _, job := range list.Jobs {
			if job.ID != initialJob.ID && (!job.Ended() || job.EndedMS >= initialJob.AcceptedMS) {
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
