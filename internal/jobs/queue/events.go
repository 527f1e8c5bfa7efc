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

// overtakenMax is how many known jobs of a backlog are passed in search of a new one. A node whose clock lags puts its jobs behind those.
const overtakenMax = 50_000

// Events tells which jobs were accepted from one State to a later one, and then which have ended. It is pure.
func Events(old, now *state.State) (es []api.Event) {
	for _, p := range now.Pipelines {
		before, _ := old.Pipeline(p.Name)
		if p.Jobs == nil || p.Jobs == before.Jobs {
			continue
		}
		was := cmp.Or(before.Jobs, &state.Jobs{})
		add := func(job *state.Job, atMS int64, text string) {
			es = append(es, api.Event{Index: now.Index, Time: time.UnixMilli(atMS), Kind: "job", Name: p.Name + "/" + job.ID, Text: text})
		}
		for _, job := range acceptedSince(was, p.Jobs) {
			text := "accepted"
			if job.AtMS > job.AcceptedMS {
				text = "scheduled for " + time.UnixMilli(job.AtMS).UTC().Format(time.RFC3339)
			}
			add(job, job.AcceptedMS, text)
		}
		for _, job := range p.Jobs.All() {
			if job.Ended() && !endedIn(was, job) {
				add(job, job.EndedMS, fmt.Sprintf("%s after %d ms", job.State, job.EndedMS-job.AcceptedMS))
			}
		}
	}
	return es
}

// endedIn reports whether an ended job had ended already in was.
func endedIn(was *state.Jobs, job *state.Job) bool {
	if job.Number == 0 { // It has ended in the backlog.
		return job.Ticket <= was.Tickets && !was.Backlog.Has(job.ID)
	}
	return job.Number <= was.Last && was.OpenAt(job.Number) == nil
}

// acceptedSince returns the attempts that came after was, in their order.
func acceptedSince(was, now *state.Jobs) (fresh []*state.Job) {
	missing := now.Tickets - was.Tickets
	for _, job := range now.All() {
		switch {
		case job.Ticket > was.Tickets:
			missing--
			fresh = append(fresh, job)
		case job.Ticket == 0 && job.Number > was.Last:
			fresh = append(fresh, job)
		}
	}
	for _, in := range waitingStates {
		passed := 0
		for job := range now.Backlog.NewestIn(in, math.MaxInt64, math.MaxUint64) {
			if missing == 0 || passed == overtakenMax {
				break
			}
			if job.Ticket <= was.Tickets {
				passed++
				continue
			}
			missing--
			fresh = append(fresh, new(job))
		}
	}
	slices.SortFunc(fresh, func(a, b *state.Job) int {
		return cmp.Or(cmp.Compare(a.Ticket, b.Ticket), cmp.Compare(a.Number, b.Number))
	})
	return fresh
}
