package state

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"weir/topology"
)

// jobsState is a State with a pipeline that takes jobs.
func jobsState(t *testing.T, limits topology.Jobs) *State {
	s := &State{}
	p := topology.Pipeline{Name: "p", Version: 1, Roles: []topology.Role{{Name: "accept", Kind: topology.KindTap, Jobs: &limits}}}
	return carriedOut(t, s, Create(p), nil)
}

// carriedOut is the State after a command, which must be refused with this error.
func carriedOut(t *testing.T, s *State, c Command, want error) *State {
	t.Helper()
	b, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	before, _ := json.Marshal(s)
	next, refused, err := Next(s, &Entry{Index: s.Index + 1, Command: b})
	if err != nil || !errors.Is(refused, want) && fmt.Sprint(refused) != fmt.Sprint(want) {
		t.Fatalf("%s: refused %v, error %v; want %v", c.Kind, refused, err, want)
	}
	if after, _ := json.Marshal(s); string(after) != string(before) {
		t.Errorf("%s has changed the previous State", c.Kind)
	}
	return next
}

func TestJobs(t *testing.T) {
	doc := []byte(`{"size":10}`)
	s := jobsState(t, topology.Jobs{Max: 2, History: 2})
	s = carriedOut(t, s, Submit("p", Job{ID: "a", Doc: doc}, Job{ID: "b", Doc: doc}), nil)
	s = carriedOut(t, s, Submit("p", Job{ID: "a", Doc: doc}), nil) // the same
	carriedOut(t, s, Submit("p", Job{ID: "a", Doc: []byte(`1`)}), errors.New("job a was submitted before with another document"))
	carriedOut(t, s, Submit("p", Job{ID: "c", Doc: doc}), ErrBusy)
	one := jobsState(t, topology.Jobs{Max: 1, History: 1})
	one = carriedOut(t, one, Submit("p", Job{ID: "a", Doc: doc}, Job{ID: "b", Doc: doc}), ErrBusy)
	if one.Pipelines[0].Jobs.Find("a") != nil {
		t.Error("a refused command has accepted a job")
	}
	carriedOut(t, s, Submit("q", Job{ID: "c", Doc: doc}), errors.New("the cluster has no pipeline q"))

	result := News{Number: 1, Result: &JobResult{ID: 7, Body: []byte(`2`)}}
	s = carriedOut(t, s, Tell("p", result, result), nil)
	s = carriedOut(t, s, Tell("p", News{Number: 1, Ended: JobDone}, News{Number: 2, Failure: &JobFailure{Role: "x"}}, News{Number: 2, Ended: JobDone}), nil)
	s = carriedOut(t, s, Tell("p", News{Number: 1, Ended: JobTimedOut}), nil) // too late
	jobs := s.Pipelines[0].Jobs
	if a := jobs.Find("a"); a.State != JobDone || len(a.Results) != 1 {
		t.Errorf("job a is %+v", a)
	}
	if b := jobs.Find("b"); b.State != JobFailed || b.Failure.Role != "x" || len(jobs.Open) != 0 {
		t.Errorf("job b is %+v", b)
	}
	s = carriedOut(t, s, Retry("p", "b", 2, 0), nil)
	s = carriedOut(t, s, Retry("p", "b", 2, 0), nil)                              // the same
	s = carriedOut(t, s, Tell("p", result, News{Number: 2, Ended: JobDone}), nil) // of the earlier attempt
	if b := s.Pipelines[0].Jobs.Find("b"); b.Number != 3 || b.Attempt != 2 || b.State != JobAccepted || b.Failure != nil {
		t.Errorf("job b is %+v after its retry", b)
	}
	part := jobsState(t, topology.Jobs{Max: 2, History: 2, Partial: true})
	part = carriedOut(t, part, Submit("p", Job{ID: "a", Doc: doc}), nil)
	part = carriedOut(t, part, Tell("p", result, News{Number: 1, Failure: &JobFailure{Role: "x"}}, News{Number: 1, Ended: JobDone}), nil)
	if a := part.Pipelines[0].Jobs.Find("a"); a.State != JobDone || a.Failure == nil {
		t.Errorf("job a is %+v, with a part that failed", a)
	}
	for i := range 5 {
		id := fmt.Sprint("n", i)
		s = carriedOut(t, s, Submit("p", Job{ID: id, Doc: doc}), nil)
		s = carriedOut(t, s, Tell("p", News{Number: uint64(4 + i), Ended: JobDone}), nil)
	}
	if jobs := s.Pipelines[0].Jobs; len(jobs.Ended) != 2 || jobs.Find("n4") == nil || jobs.Find("a") != nil {
		t.Errorf("%d ended jobs are kept", len(jobs.Ended))
	}
}

// Results that are too long together are a failure. With partial, those that came before it stay.
func TestJobResultsTooLong(t *testing.T) {
	long := make([]byte, JobBytesMax/2)
	for _, partial := range []bool{false, true} {
		s := jobsState(t, topology.Jobs{Max: 1, History: 1, Partial: partial})
		s = carriedOut(t, s, Submit("p", Job{ID: "a", Doc: []byte(`1`)}), nil)
		for id := range uint64(5) {
			s = carriedOut(t, s, Tell("p", News{Number: 1, Result: &JobResult{ID: id, Body: long}}), nil)
		}
		s = carriedOut(t, s, Tell("p", News{Number: 1, Ended: JobDone}), nil)
		want := JobFailed
		if partial {
			want = JobDone
		}
		if a := s.Pipelines[0].Jobs.Find("a"); a.State != want || a.Failure == nil || len(a.Results) != 2 {
			t.Errorf("partial %t: the job is %s, has %d results and the failure %v", partial, a.State, len(a.Results), a.Failure)
		}
	}
}

// A submit that arrives after the refusal of its job is refused too, also when the State has forgotten that refusal.
func TestLateSubmit(t *testing.T) {
	s := jobsState(t, topology.Jobs{Max: 9, History: 9})
	submit := func(id string) Command { return Submit("p", Job{ID: id, Doc: []byte("1")}).Fenced(s) }
	late, other := submit("a"), submit("b")
	s = carriedOut(t, s, Probe("p", "a").Fenced(s), ErrBusy)
	carriedOut(t, s, late, ErrBusy)
	carriedOut(t, s, other, nil)
	var ids []string
	for i := range fencesMax {
		ids = append(ids, fmt.Sprint(i))
	}
	s = carriedOut(t, s, Probe("p", ids...).Fenced(s), ErrBusy)
	carriedOut(t, s, late, ErrBusy)
	s = carriedOut(t, s, submit("a"), nil)
	carriedOut(t, s, late, nil) // the log has the job now
}
