package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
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
	// isPartial means that failed jobs have left the history. The node lists only the latest of those.
	isPartial bool
}

// poll updates the lists, and reports whether no job is left to wait for.
func (o *otherJobs) poll(ctx context.Context) (done bool, err error) {
	list, err := o.fetch(ctx, map[string]string{"limit": "1"})
	if err != nil {
		return false, err
	}
	// A job in the state "accepted" is ready to run. Counts covers all jobs, regardless of the limit in the request.
	o.unfinished = list.Counts["accepted"] + list.Counts[api.JobRunning]
	for _, state := range []string{"failed", "timed out"} {
		if list.Counts[state] == 0 {
			continue
		}
		ids, err := o.idsInState(ctx, state)
		if err != nil {
			return false, err
		}
		o.addFailures(state, ids...)
	}
	if o.unfinished > 0 || list.Counts["scheduled"] == 0 {
		return o.unfinished == 0, nil
	}
	o.ids["scheduled"], err = o.idsInState(ctx, "scheduled")
	return len(o.ids["scheduled"]) > 0, err // An empty list means that the scheduled jobs have just become due.
}

// fetch returns a page of the pipeline's jobs. It also records the failed jobs that are in no page any more, because
// later jobs have pushed them out of the history.
func (o *otherJobs) fetch(ctx context.Context, query map[string]string) (list api.Jobs, err error) {
	query["pipeline"], query["evicted"] = o.initialJob.Pipeline, "true"
	err = o.client.callWithRetry(ctx, "GET /v1/jobs"+encodeQuery(query), nil, &list)
	for _, job := range list.EvictedFailures {
		if o.includes(job) {
			o.addFailures(job.State, job.ID)
			o.isPartial = true
		}
	}
	return list, err
}

func (o *otherJobs) addFailures(state string, ids ...string) {
	for _, id := range ids {
		if i, found := slices.BinarySearch(o.ids[state], id); !found {
			o.ids[state] = slices.Insert(o.ids[state], i, id)
		}
	}
}

// includes reports whether a job is neither that of --submit, nor one that ended in an earlier run.
func (o *otherJobs) includes(job api.Job) bool {
	return job.ID != o.initialJob.ID && (!job.Ended() || job.EndedMS >= o.initialJob.AcceptedMS)
}

// idsInState returns the IDs of the other jobs in the given state.
func (o *otherJobs) idsInState(ctx context.Context, state string) (ids []string, err error) {
	for after := ""; ; {
		list, err := o.fetch(ctx, map[string]string{"state": state, "limit": "1000", "after": after})
		if err != nil {
			return nil, err
		}
		for _, job := range list.Jobs {
			if o.includes(job) {
				ids = append(ids, job.ID)
			}
		}
		if after = list.Next; after == "" {
			return ids, nil
		}
	}
}

// summary returns an error that describes the jobs that have not succeeded, or nil if there are none.
func (o *otherJobs) summary() error {
	var lines []string
	atLeast := ""
	if o.isPartial {
		atLeast = "at least "
	}
	lines = appendJobIDs(lines, atLeast, "failed", o.ids["failed"])
	lines = appendJobIDs(lines, atLeast, "timed out", o.ids["timed out"])
	lines = appendJobIDs(lines, "", "scheduled", o.ids["scheduled"])
	if o.unfinished > 0 {
		lines = append(lines, formatPlural(uint64(o.unfinished), "job")+" had not finished")
	}
	if len(lines) == 0 {
		return nil
	}
	return exitcode.Errorf(exitcode.Failed, "some jobs that this run accepted are not done; only --data-dir keeps them for a run without --submit\n%s",
		strings.Join(lines, "\n"))
}

// appendJobIDs appends a line that lists the jobs in one state, unless there are none.
func appendJobIDs(lines []string, prefix, state string, ids []string) []string {
	if len(ids) == 0 {
		return lines
	}
	line := fmt.Sprintf("%s%s %s: %s", prefix, formatPlural(uint64(len(ids)), "job"), state, strings.Join(ids[:min(len(ids), maxListedJobs)], ", "))
	if len(ids) > maxListedJobs {
		line += ", ..."
	}
	return append(lines, line)
}
