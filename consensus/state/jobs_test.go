package state

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"weir/topology"
)

// stateWithJobTap returns a State with one pipeline, p, that accepts jobs.
func stateWithJobTap(t *testing.T, limits topology.Jobs) *State {
	s := &State{}
	p := topology.Pipeline{Name: "p", Version: 1, Roles: []topology.Role{{Name: "accept", Kind: topology.KindTap, Jobs: &limits}}}
	return applyExpecting(t, s, Create(p), nil)
}

// applyExpecting applies c and returns the new State. It fails the test unless the command's rejection matches want,
// which may be nil, or if s is modified.
func applyExpecting(t *testing.T, s *State, c Command, want error) *State {
	t.Helper()
	b, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	before, _ := json.Marshal(s)
	next, rejection, err := Next(s, &Entry{Index: s.Index + 1, Command: b})
	if err != nil || !errors.Is(rejection, want) && fmt.Sprint(rejection) != fmt.Sprint(want) {
		t.Fatalf("%s: refused %v, error %v; want %v", c.Kind, rejection, err, want)
	}
	if after, _ := json.Marshal(s); string(after) != string(before) {
		t.Errorf("%s has changed the previous State", c.Kind)
	}
	return next
}

func TestJobLifecycle(t *testing.T) {
	doc := []byte(`{"size":10}`)
	s := stateWithJobTap(t, topology.Jobs{Max: 2, History: 2})
	s = applyExpecting(t, s, Submit("p", Job{ID: "a", Doc: doc}, Job{ID: "b", Doc: doc}), nil)
	s = applyExpecting(t, s, Submit("p", Job{ID: "a", Doc: doc}), nil) // a duplicate
	applyExpecting(t, s, Submit("p", Job{ID: "a", Doc: []byte(`1`)}), errors.New("job a was submitted before with another document"))
	applyExpecting(t, s, Submit("p", Job{ID: "c", Doc: doc}), ErrBusy)
	limited := stateWithJobTap(t, topology.Jobs{Max: 1, History: 1})
	limited = applyExpecting(t, limited, Submit("p", Job{ID: "a", Doc: doc}, Job{ID: "b", Doc: doc}), ErrBusy)
	if limited.Pipelines[0].Jobs.Find("a") != nil {
		t.Error("a refused command has accepted a job")
	}
	applyExpecting(t, s, Submit("q", Job{ID: "c", Doc: doc}), errors.New("the cluster has no pipeline q"))

	result := JobUpdate{Number: 1, Result: &JobResult{ID: 7, Body: []byte(`2`)}}
	s = applyExpecting(t, s, UpdateJobs("p", result, result), nil)
	s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 1, Ended: JobDone}, JobUpdate{Number: 2, Failure: &JobFailure{Role: "x"}}, JobUpdate{Number: 2, Ended: JobDone}), nil)
	s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 1, Ended: JobTimedOut}), nil) // too late
	jobs := s.Pipelines[0].Jobs
	if a := jobs.Find("a"); a.State != JobDone || len(a.Results) != 1 {
		t.Errorf("job a is %+v", a)
	}
	if b := jobs.Find("b"); b.State != JobFailed || b.Failure.Role != "x" || len(jobs.Open) != 0 {
		t.Errorf("job b is %+v", b)
	}
	s = applyExpecting(t, s, Retry("p", "b", 2, 0), nil)
	s = applyExpecting(t, s, Retry("p", "b", 2, 0), nil)                                         // a duplicate
	s = applyExpecting(t, s, UpdateJobs("p", result, JobUpdate{Number: 2, Ended: JobDone}), nil) // updates for the earlier attempt
	if b := s.Pipelines[0].Jobs.Find("b"); b.Number != 3 || b.Attempt != 2 || b.State != JobAccepted || b.Failure != nil {
		t.Errorf("job b is %+v after its retry", b)
	}
	partial := stateWithJobTap(t, topology.Jobs{Max: 2, History: 2, Partial: true})
	partial = applyExpecting(t, partial, Submit("p", Job{ID: "a", Doc: doc}), nil)
	partial = applyExpecting(t, partial, UpdateJobs("p", result, JobUpdate{Number: 1, Failure: &JobFailure{Role: "x"}}, JobUpdate{Number: 1, Ended: JobDone}), nil)
	if a := partial.Pipelines[0].Jobs.Find("a"); a.State != JobDone || a.Failure == nil {
		t.Errorf("job a is %+v, with a part that failed", a)
	}
	for i := range 5 {
		id := fmt.Sprint("n", i)
		s = applyExpecting(t, s, Submit("p", Job{ID: id, Doc: doc}), nil)
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: uint64(4 + i), Ended: JobDone}), nil)
	}
	if jobs := s.Pipelines[0].Jobs; len(jobs.Ended) != 2 || jobs.Find("n4") == nil || jobs.Find("a") != nil {
		t.Errorf("%d ended jobs are kept", len(jobs.Ended))
	}
}

// A job fails if its results together exceed the size limit. If partial results are allowed, it is done, and keeps the
// results that arrived before.
func TestJobResultsTooLong(t *testing.T) {
	long := make([]byte, JobBytesMax/2)
	for _, partial := range []bool{false, true} {
		s := stateWithJobTap(t, topology.Jobs{Max: 1, History: 1, Partial: partial})
		s = applyExpecting(t, s, Submit("p", Job{ID: "a", Doc: []byte(`1`)}), nil)
		for id := range uint64(5) {
			s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 1, Result: &JobResult{ID: id, Body: long}}), nil)
		}
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 1, Ended: JobDone}), nil)
		want := JobFailed
		if partial {
			want = JobDone
		}
		if a := s.Pipelines[0].Jobs.Find("a"); a.State != want || a.Failure == nil || len(a.Results) != 2 {
			t.Errorf("partial %t: the job is %s, has %d results and the failure %v", partial, a.State, len(a.Results), a.Failure)
		}
	}
}

// A delayed submission is rejected if its job was rejected in the meantime, even after the State has evicted the record
// of that rejection.
func TestDelayedSubmitIsFenced(t *testing.T) {
	s := stateWithJobTap(t, topology.Jobs{Max: 9, History: 9})
	submit := func(id string) Command { return Submit("p", Job{ID: id, Doc: []byte("1")}).Fenced(s) }
	late, other := submit("a"), submit("b")
	s = applyExpecting(t, s, Probe("p", "a").Fenced(s), ErrBusy)
	applyExpecting(t, s, late, ErrBusy)
	applyExpecting(t, s, other, nil)
	var ids []string
	for i := range maxJobFences {
		ids = append(ids, fmt.Sprint(i))
	}
	s = applyExpecting(t, s, Probe("p", ids...).Fenced(s), ErrBusy)
	applyExpecting(t, s, late, ErrBusy)
	s = applyExpecting(t, s, submit("a"), nil)
	applyExpecting(t, s, late, nil) // the job exists by now, so this is a harmless duplicate
}

// Retry returns the command with which releases before 0.4.0 opened a new attempt of an ended job. Stored logs have it.
func Retry(pipeline, id string, number uint64, atMS int64) Command {
	return Command{Version: commandVersion, Kind: kindRetryJob, Name: pipeline, Jobs: []Job{{ID: id, Number: number, AcceptedMS: atMS}}}
}
