package queue

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/node/api"
)

// maxOldJobsScanned limits how many old jobs acceptedSince skips while it searches a backlog for new ones. The search
// goes from the latest acceptance time backwards, so it normally finds the new jobs first. But a job that was accepted
// by a node with a lagging clock sorts among the old ones.
const maxOldJobsScanned = 50_000

// Events derives the job events for the API's event stream by comparing two States. For each pipeline, it returns the
// jobs that were accepted between old and current, followed by those that ended. It is a pure function.
//
// A job has two sequence numbers. It gets its Ticket when it enters the backlog, and its Number when it is handed to the
// tap. From then until it ends, the job is called open. A state.Jobs is a snapshot of a pipeline's jobs, in which
// Tickets is the highest Ticket so far, and Last the highest Number.
func Events(old, current *state.State) (events []api.Event) {
	for _, p := range current.Pipelines {
		before, _ := old.Pipeline(p.Name)
		if p.Jobs == nil || p.Jobs == before.Jobs {
			continue
		}
		prev := cmp.Or(before.Jobs, &state.Jobs{})
		add := func(job *state.Job, atMS int64, text string) {
			events = append(events, api.Event{
				Index: current.Index, Time: time.UnixMilli(atMS), Kind: "job", Name: p.Name + "/" + job.ID, Text: text, PublicText: text,
			})
		}
		for _, job := range acceptedSince(prev, p.Jobs) {
			text := "accepted"
			if job.AtMS > job.AcceptedMS { // AtMS is the time before which the job must not start.
				text = "scheduled for " + time.UnixMilli(job.AtMS).UTC().Format(time.RFC3339)
			}
			add(job, job.AcceptedMS, text)
		}
		for _, job := range p.Jobs.All() { // All yields the open and the ended jobs, but not those in the backlog.
			if job.Ended() && !hadEnded(prev, job) {
				add(job, job.EndedMS, fmt.Sprintf("%s after %d ms", job.State, job.EndedMS-job.AcceptedMS))
			}
		}
	}
	return events
}

// hadEnded reports whether job, which has ended, had already ended in the earlier snapshot prev.
func hadEnded(prev *state.Jobs, job *state.Job) bool {
	if job.Number == 0 { // the job ended while it was still in the backlog
		return job.Ticket <= prev.Tickets && !prev.Backlog.Has(job.ID)
	}
	return job.Number <= prev.Last && prev.OpenAt(job.Number) == nil // it had been opened, and was no longer open
}

// acceptedSince returns the jobs that were accepted after the snapshot prev, in the order of acceptance. A job that is
// retried counts as accepted again.
//
// Every entry into the backlog takes one Ticket. The difference between the snapshots' Tickets is therefore the number
// of jobs to find, and the search of the backlog can stop as soon as it has them all.
func acceptedSince(prev, current *state.Jobs) (accepted []*state.Job) {
	toFind := current.Tickets - prev.Tickets
	for _, job := range current.All() {
		switch {
		case job.Ticket > prev.Tickets:
			toFind--
			accepted = append(accepted, job)
		case job.Ticket == 0 && job.Number > prev.Last: // the job bypassed the backlog
			accepted = append(accepted, job)
		}
	}
	for _, jobState := range waitingStates { // A job in the backlog is either ready to start, or scheduled for later.
		scanned := 0
		for job := range current.Backlog.NewestIn(jobState, math.MaxInt64, math.MaxUint64) { // the maxima start the scan at the newest job
			if toFind == 0 || scanned == maxOldJobsScanned {
				break
			}
			if job.Ticket <= prev.Tickets {
				scanned++
				continue
			}
			toFind--
			accepted = append(accepted, new(job))
		}
	}
	slices.SortFunc(accepted, func(a, b *state.Job) int {
		return cmp.Or(cmp.Compare(a.Ticket, b.Ticket), cmp.Compare(a.Number, b.Number))
	})
	return accepted
}
