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

// twoQueues returns a State in which the pipelines p and q take jobs.
func twoQueues() *state.State {
	roles := []topology.Role{{Name: "in", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 1 << 20, History: 1000}}}
	return &state.State{Pipelines: []state.Pipeline{
		{Pipeline: topology.Pipeline{Name: "p", Roles: roles}}, {Pipeline: topology.Pipeline{Name: "q", Roles: roles}},
	}}
}

func after(t *testing.T, s *state.State, commands ...state.Command) *state.State {
	t.Helper()
	for _, c := range commands {
		text, unfit := json.Marshal(c)
		next, refused, err := state.Next(s, &state.Entry{Index: s.Index + 1, Command: text})
		if err := cmp.Or(unfit, refused, err); err != nil {
			t.Fatal(err)
		}
		s = next
	}
	return s
}

// mixedJobs returns the jobs Job-0 to Job-59 in both pipelines, in several states. Many share a millisecond, and some have no ticket.
func mixedJobs(t *testing.T) *state.State {
	draw := rand.New(rand.NewPCG(1, 0))
	s := twoQueues()
	for n := range 60 {
		job := state.Job{ID: fmt.Sprint("Job-", n), Doc: []byte("1"), AcceptedMS: 1 + draw.Int64N(5), AtMS: 100 * draw.Int64N(2)}
		for _, pipeline := range []string{"p", "q"} {
			submit := state.Enqueue
			if n < 10 {
				submit = state.Submit
			}
			s = after(t, s, submit(pipeline, job))
			if draw.IntN(4) == 0 {
				s = after(t, s, state.Cancel(pipeline, 9, state.Job{ID: job.ID, Attempt: 1}))
			}
		}
	}
	return s
}

// selected looks at each of mixedJobs, and returns the names that a list must have, and its counts.
func selected(s *state.State, pick api.PickJobs) (names []string, counts map[string]int) {
	counts = make(map[string]int)
	for n := range 120 {
		p, id := s.Pipelines[n%2], fmt.Sprint("Job-", n/2)
		name, in := p.Name+"/"+id, string(p.Jobs.Find(id).State)
		searched := id
		if strings.Contains(pick.ID, "/") {
			searched = name
		}
		if !strings.Contains(strings.ToLower(searched), strings.ToLower(pick.ID)) {
			continue
		}
		counts[in]++
		if pick.State == "" || pick.State == in {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, counts
}

// The pages together have each job once, the newest first, though jobs leave the backlog between two pages. A job with the very id
// that is searched for comes first.
func TestPagesHaveEachJobOnce(t *testing.T) {
	start := mixedJobs(t)
	for _, id := range []string{"", "Job-1", "Job-11", "q/Job-2", "jOB-3", "p", ".*"} {
		for _, in := range []string{"", "accepted", "scheduled", "cancelled", "done"} {
			for _, limit := range []int{1, 7, 1000} {
				checkPages(t, start, api.PickJobs{ID: id, State: in, Limit: limit})
			}
		}
	}
}

func checkPages(t *testing.T, s *state.State, pick api.PickJobs) {
	want, counts := selected(s, pick)
	var names []string
	var ages []int64
	for more := true; more; more = pick.After != "" {
		list, err := pageOf(t.Context(), s.Pipelines, nil, pick)
		for _, job := range list.Jobs {
			if job.ID == strings.TrimPrefix(pick.ID, "q/") {
				job.AcceptedMS = 99
			}
			names = append(names, job.Pipeline+"/"+job.ID)
			ages = append(ages, -job.AcceptedMS)
		}
		if err != nil || len(list.Jobs) > pick.Limit || list.More != len(want)-len(names) || !maps.Equal(list.Counts, counts) {
			t.Fatalf("%+v: %v: after %d of %d jobs come %d more, and the counts are %v", pick, err, len(names), len(want), list.More, list.Counts)
		}
		pick.After = list.Next
		s = after(t, s, state.Release("p", len(names), 10))
	}
	if !slices.Equal(slices.Sorted(slices.Values(names)), want) || !slices.IsSorted(ages) {
		t.Errorf("%+v lists %v, want %v", pick, names, want)
	}
}

// A job is accepted once, though it gets its number later, and though its node's clock lags.
func TestEventsOfWaitingJobs(t *testing.T) {
	job := func(id string, acceptedMS, atMS int64) state.Job {
		return state.Job{ID: id, Doc: []byte("1"), AcceptedMS: acceptedMS, AtMS: atMS}
	}
	s := twoQueues()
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
		next, got := after(t, s, step.command), ""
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
