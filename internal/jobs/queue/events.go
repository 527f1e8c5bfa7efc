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

// maxOldJobsScanned limits how many previously seen jobs acceptedSince skips in a backlog while it searches for new
// ones. New jobs normally come first, but those from a node with a lagging clock sort among the old ones.
const maxOldJobsScanned = 50_000

// Events derives the job events for the API's event stream by comparing two States. For each pipeline, it returns the
// jobs that were accepted between old and current, followed by those that ended. It is a pure function.
//
// A job gets the next Ticket, a sequence number, when it enters the backlog. It gets the next Number when it is opened,
// that is, handed to the tap. In state.Jobs, Tickets and Last are the highest Ticket and Number assigned so far.
func Events(old, current *state.State) (events []api.Event) {
	for _, p := range current.Pipelines {
		before, _ := old.Pipeline(p.Name)
		if p.Jobs == nil || p.Jobs == before.Jobs {
			continue
		}
		prev := cmp.Or(before.Jobs, &state.Jobs{})
		add := func(job *state.Job, atMS int64, text string) {
			events = append(events, api.Event{Index: current.Index, Time: time.UnixMilli(atMS), Kind: "job", Name: p.Name + "/" + job.ID, Text: text})
		}
		for _, job := range acceptedSince(prev, p.Jobs) {
			text := "accepted"
			if job.AtMS > job.AcceptedMS { // AtMS is the earliest start
				text = "scheduled for " + time.UnixMilli(job.AtMS).UTC().Format(time.RFC3339)
			}
			add(job, job.AcceptedMS, text)
		}
		for _, job := range p.Jobs.All() { // all jobs outside the backlog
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

// acceptedSince returns the jobs that were accepted after the snapshot prev, in the order of acceptance. Each attempt at
// a job counts separately.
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
	for _, jobState := range waitingStates {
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
