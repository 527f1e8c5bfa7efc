package queue

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/topology"
)

// stateWithTwoQueues returns a State in which the pipelines p and q accept jobs.
func stateWithTwoQueues() *state.State {
	roles := []topology.Role{{Name: "in", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 1 << 20, History: 1000}}}
	return &state.State{Pipelines: []state.Pipeline{
		{Pipeline: topology.Pipeline{Name: "p", Roles: roles}}, {Pipeline: topology.Pipeline{Name: "q", Roles: roles}},
	}}
}

func mustApply(t *testing.T, s *state.State, commands ...state.Command) *state.State {
	t.Helper()
	for _, c := range commands {
		text, marshalErr := json.Marshal(c)
		next, rejection, err := state.Next(s, &state.Entry{Index: s.Index + 1, Command: text})
		if err := cmp.Or(marshalErr, rejection, err); err != nil {
			t.Fatal(err)
		}
		s = next
	}
	return s
}

// stateWithMixedJobs returns a State with the jobs Job-0 to Job-59 in both pipelines, in various states. Many were
// accepted in the same millisecond, and some bypassed the backlog.
func stateWithMixedJobs(t *testing.T) *state.State {
	rng := rand.New(rand.NewPCG(1, 0))
	s := stateWithTwoQueues()
	for n := range 60 {
		job := state.Job{ID: fmt.Sprint("Job-", n), Doc: []byte("1"), AcceptedMS: 1 + rng.Int64N(5), AtMS: 100 * rng.Int64N(2)}
		for _, pipeline := range []string{"p", "q"} {
			submit := state.Enqueue
			if n < 10 {
				submit = state.Submit
			}
			s = mustApply(t, s, submit(pipeline, job))
			if rng.IntN(4) == 0 {
				s = mustApply(t, s, state.Cancel(pipeline, 9, state.Job{ID: job.ID, Attempt: 1}))
			}
		}
	}
	return s
}

// expectedListing examines each job of stateWithMixedJobs, and returns the names and counts that a listing must have.
func expectedListing(s *state.State, query api.PickJobs) (names []string, counts map[string]int) {
	counts = make(map[string]int)
	for n := range 120 {
		p, id := s.Pipelines[n%2], fmt.Sprint("Job-", n/2)
		name, jobState := p.Name+"/"+id, string(p.Jobs.Find(id).State)
		searched := id
		if strings.Contains(query.ID, "/") {
			searched = name
		}
		if !strings.Contains(strings.ToLower(searched), strings.ToLower(query.ID)) {
			continue
		}
		counts[jobState]++
		if query.State == "" || query.State == jobState {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, counts
}

// The pages together contain each job exactly once, newest first, even though jobs leave the backlog between two pages.
// A job whose ID matches the search exactly comes first.
func TestPagesHaveEachJobOnce(t *testing.T) {
	start := stateWithMixedJobs(t)
	for _, id := range []string{"", "Job-1", "Job-11", "q/Job-2", "jOB-3", "p", ".*"} {
		for _, jobState := range []string{"", "accepted", "scheduled", "cancelled", "done"} {
			for _, limit := range []int{1, 7, 1000} {
				checkPages(t, start, api.PickJobs{ID: id, State: jobState, Limit: limit})
			}
		}
	}
}

func checkPages(t *testing.T, s *state.State, query api.PickJobs) {
	want, counts := expectedListing(s, query)
	var names []string
	var ages []int64
	for more := true; more; more = query.After != "" {
		list, err := listPage(t.Context(), s.Pipelines, nil, query)
		for _, job := range list.Jobs {
			if job.ID == strings.TrimPrefix(query.ID, "q/") {
				job.AcceptedMS = 99
			}
			names = append(names, job.Pipeline+"/"+job.ID)
			ages = append(ages, -job.AcceptedMS)
		}
		if err != nil || len(list.Jobs) > query.Limit || list.More != len(want)-len(names) || !maps.Equal(list.Counts, counts) {
			t.Fatalf("%+v: %v: after %d of %d jobs come %d more, and the counts are %v", query, err, len(names), len(want), list.More, list.Counts)
		}
		query.After = list.Next
		s = mustApply(t, s, state.Release("p", len(names), 10))
	}
	if !slices.Equal(slices.Sorted(slices.Values(names)), want) || !slices.IsSorted(ages) {
		t.Errorf("%+v lists %v, want %v", query, names, want)
	}
}

// Each job produces one "accepted" event, even though it gets its number later, and even if its node's clock lags.
func TestEventsOfWaitingJobs(t *testing.T) {
	job := func(id string, acceptedMS, atMS int64) state.Job {
		return state.Job{ID: id, Doc: []byte("1"), AcceptedMS: acceptedMS, AtMS: atMS}
	}
	s := stateWithTwoQueues()
	for _, step := range []struct {
		command state.Command
		want    string
	}{
		{state.Enqueue("p", job("a", 5, 0), job("b", 5, 60_000)), "p/a accepted;p/b scheduled for 1970-01-01T00:01:00Z;"},
		{state.Enqueue("p", job("c", 1, 0)), "p/c accepted;"},
		{state.Release("p", 9, 6), ""},
		{state.Cancel("p", 7, state.Job{ID: "b", Attempt: 1}), "p/b cancelled after 2 ms;"},
		{state.Requeue("p", 8, state.Job{ID: "b", Attempt: 1, State: state.JobCancelled}), "p/b accepted;"},
	} {
		next, got := mustApply(t, s, step.command), ""
		for _, e := range Events(s, next) {
			got += e.Name + " " + e.Text + ";"
		}
		if got != step.want {
			t.Errorf("%s: got %q, want %q", step.command.Kind, got, step.want)
		}
		s = next
	}
}

func FuzzCursor(f *testing.F) {
	f.Add("50.1790000000000.7.0.pages")
	f.Add("-1.2.3")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := parseCursor(text); err == nil && text != "" && c.String() != text {
			t.Errorf("%q was read as %v", text, c)
		}
	})
}

// One log entry ends a job and evicts it, so no poll of the history can see the failure.
func TestListEvictedFailures(t *testing.T) {
	s := stateWithTwoQueues()
	s.Pipelines[0].Roles[0].Jobs.History = 1
	end := func(number uint64, as state.JobState) state.Command {
		return state.UpdateJobs("p", state.JobUpdate{Number: number, Ended: as}, state.JobUpdate{Number: number + 1, Ended: state.JobDone})
	}
	for n := uint64(1); n < 220; n += 2 {
		s = mustApply(t, s, state.Submit("p", state.Job{ID: fmt.Sprint(n), Doc: []byte("1")}, state.Job{ID: fmt.Sprint(n + 1), Doc: []byte("1")}))
		s = mustApply(t, s, end(n, []state.JobState{state.JobFailed, state.JobTimedOut}[n/2%2]))
		if got := evictedFailures(s, "p"); len(got) != min(int(n/2)+1, 100) || got[len(got)-1].ID != fmt.Sprint(n) {
			t.Fatalf("after job %d: got %+v", n, got)
		}
	}
}
