package state

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"weir/topology"
)

// chosen is a job whose submitter has chosen the ID.
func chosen(id, doc string, nonce uint32, nowMS int64) Job {
	return Job{ID: id, Doc: []byte(doc), Nonce: nonce, AcceptedMS: nowMS}
}

// remembering is a State under the rules for IDs, whose history holds one job.
func remembering(t *testing.T) *State {
	return carriedOut(t, jobsState(t, topology.Jobs{Max: 9, History: 1}), RememberIDs(), nil)
}

// cancelled is the State after jobs were accepted and have ended, one by one.
func cancelled(t *testing.T, s *State, jobs ...Job) *State {
	t.Helper()
	for _, job := range jobs {
		s = carriedOut(t, s, Enqueue("p", job), nil)
		s = carriedOut(t, s, Cancel("p", job.AcceptedMS, Job{ID: job.ID, Attempt: 1}), nil)
	}
	return s
}

func decoded(t *testing.T, s, known *State) *State {
	t.Helper()
	read, err := Decode(bytes.NewReader(encodedBytes(t, s)), known)
	if err != nil || JobsHash(read) != JobsHash(s) {
		t.Fatalf("the jobs differ after decoding (%v)", err)
	}
	return read
}

func TestIDIsRememberedForADay(t *testing.T) {
	s := cancelled(t, remembering(t), chosen("a", "1", 7, 100), chosen("b", "1", 8, 200))
	restored, _ := Restored(decoded(t, s.Lasting(), nil), 1)
	for name, s := range map[string]*State{
		"in memory": s, "in JSON": storedAndRead(t, s), "decoded": decoded(t, s, nil), "shared": decoded(t, s, s),
		"restored": Recovered([]*State{restored}, "n/1", 1),
	} {
		late := chosen("a", "1", 9, 100+idKeptMS-1)
		jobs := carriedOut(t, s, Enqueue("p", late), nil).Pipelines[0].Jobs
		want := JobVersion{Nonce: 7, Attempt: 1, State: JobCancelled}
		if got := jobs.Holder(&late); jobs.Backlog.Len() != 0 || got.Version() != want || got.EndedMS != 100 {
			t.Errorf("%s: %d jobs wait, and the holder is %+v", name, jobs.Backlog.Len(), got)
		}
		carriedOut(t, s, Enqueue("p", chosen("a", "2", 9, 300)), otherDocument("a"))
		if !carriedOut(t, s, Enqueue("p", chosen("a", "2", 9, 100+idKeptMS)), nil).Pipelines[0].Jobs.Backlog.Has("a") {
			t.Errorf("%s: the ID is not free after a day", name)
		}
	}
	s = cancelled(t, s, Job{ID: "random", AcceptedMS: 200 + idKeptMS})
	if ids := s.Pipelines[0].Jobs.IDs; ids != nil {
		t.Errorf("%d IDs are left after a day", ids.Len())
	}
}

func TestOnlyChosenIDsUnderTheNewRulesAreStored(t *testing.T) {
	history := func(s *State, nonce uint32) *State {
		s = cancelled(t, s, chosen("a", "1", nonce, 1), chosen("b", "1", nonce, 2))
		return carriedOut(t, s, Enqueue("p", chosen("c", "1", nonce, 3)), nil)
	}
	old := jobsState(t, topology.Jobs{Max: 9, History: 1})
	if got, want := encodedBytes(t, history(old, 7)), encodedBytes(t, history(old, 0)); !bytes.Equal(got, want) {
		t.Errorf("under the old rules the State is\n%q, want\n%q", got, want)
	}
	if ids := history(remembering(t), 0).Pipelines[0].Jobs.IDs; ids != nil {
		t.Errorf("%d random IDs are remembered", ids.Len())
	}
	if got := decoded(t, history(remembering(t), 7), nil).Pipelines[0].Jobs.Find("c"); got.Nonce != 7 {
		t.Errorf("a stored job of the backlog has the nonce %d, want 7", got.Nonce)
	}
}

func TestPipelineWithTheMostIDsLosesItsOldest(t *testing.T) {
	s := &State{Pipelines: []Pipeline{{Jobs: new(Jobs)}, {}, {Jobs: new(Jobs)}}}
	for i := range 8 {
		s.Pipelines[min(i/2, 1)*2].Jobs.rememberID(&Job{ID: fmt.Sprint(i), Nonce: 1, State: JobDone, EndedMS: int64(i)})
	}
	next := &State{Pipelines: slices.Clone(s.Pipelines)}
	next.trimIDs(9, 5)
	kept := ""
	for i := range 8 {
		if next.Pipelines[min(i/2, 1)*2].Jobs.Holder(&Job{ID: fmt.Sprint(i), Nonce: 2}) != nil {
			kept += fmt.Sprint(i)
		}
	}
	if before := s.Pipelines[2].Jobs.IDs.Len(); kept != "01567" || before != 6 {
		t.Errorf("the IDs %s are kept, want 01567; the previous State has %d, want 6", kept, before)
	}
}

func TestReplace(t *testing.T) {
	first := chosen("a", "1", 7, 100)
	later, calling := first, first
	later.AtMS = 5000
	calling.Callback = "http://a"
	empty := remembering(t)
	for name, c := range map[string]struct {
		before  *State
		attempt int
	}{
		"none":               {empty, 1},
		"scheduled":          {carriedOut(t, empty, Enqueue("p", later), nil), 1},
		"ready":              {carriedOut(t, empty, Enqueue("p", first), nil), 1},
		"ended":              {cancelled(t, empty, first), 2},
		"out of the history": {cancelled(t, empty, first, Job{ID: "b"}), 2},
		"not called back":    {cancelled(t, empty, calling, Job{ID: "b"}), 2},
	} {
		job := chosen("a", "2", 8, 200)
		job.AtMS = 300
		command := Replace("p", job, c.before.Pipelines[0].Jobs.Holder(&job).Version())
		s := carriedOut(t, carriedOut(t, c.before, command, nil), command, nil)
		jobs := storedAndRead(t, s).Pipelines[0].Jobs
		got := jobs.Find("a")
		if got.Attempt != c.attempt || got.AtMS != 300 || string(got.Doc) != "2" || jobs.Backlog.byAge.Len() != 1 {
			t.Errorf("%s: got %+v, want attempt %d alone", name, got, c.attempt)
		}
		if slices.ContainsFunc(jobs.All(), func(j *Job) bool { return j.ID == "a" }) || jobs.AwaitsCallbacks() != (name == "not called back") {
			t.Errorf("%s: the history has %+v, and %d callbacks are left", name, jobs.All(), len(jobs.Calling))
		}
		changed := errors.New("job a has changed meanwhile: try again")
		s = carriedOut(t, s, Replace("p", chosen("a", "3", 9, 200), got.Version()), nil)
		s = carriedOut(t, s, command, changed)
		s = carriedOut(t, s, Release("p", 1, 200), nil)
		carriedOut(t, s, Replace("p", chosen("a", "4", 10, 200), s.Pipelines[0].Jobs.Open[0].Version()), changed)
	}
}

func TestFullPipelineMovesAJob(t *testing.T) {
	s := carriedOut(t, jobsState(t, topology.Jobs{Max: 1, History: 1}), Replace("p", chosen("a", "1", 7, 1), JobVersion{}), nil)
	s = carriedOut(t, s, Replace("p", chosen("a", "2", 8, 2), s.Pipelines[0].Jobs.Find("a").Version()), nil)
	carriedOut(t, s, Replace("p", chosen("b", "1", 9, 3), JobVersion{}), ErrBusy)
}

func FuzzReadJobIDs(f *testing.F) {
	jobs := new(Jobs)
	jobs.rememberID(&Job{ID: "a", Nonce: 1, State: JobFailed})
	var stored bytes.Buffer
	_, _ = jobs.IDs.WriteTo(&stored) // a buffer takes all
	f.Add(stored.Bytes())
	f.Add(stored.Bytes()[:stored.Len()-1])
	f.Fuzz(func(t *testing.T, data []byte) {
		read, err := readJobIDs(bytes.NewReader(data))
		if err != nil {
			return
		}
		var again bytes.Buffer
		n, _ := read.WriteTo(&again)
		if n != read.EncodedSize() || !bytes.HasPrefix(data, again.Bytes()[:idsHeadBytes]) {
			t.Errorf("%x was written back as %x", data, again.Bytes())
		}
	})
}
