package state

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"weir/topology"
)

// jobWithChosenID returns a job whose submitter chose the ID, and which therefore has a nonce.
func jobWithChosenID(id, doc string, nonce uint32, nowMS int64) Job {
	return Job{ID: id, Doc: []byte(doc), Nonce: nonce, AcceptedMS: nowMS}
}

// stateRememberingIDs returns a State that remembers job IDs, and whose history is limited to one job.
func stateRememberingIDs(t *testing.T) *State {
	return applyExpecting(t, stateWithJobTap(t, topology.Jobs{Max: 9, History: 1}), RememberIDs(), nil)
}

// enqueueAndCancel enqueues and cancels each job in turn, and returns the resulting State.
func enqueueAndCancel(t *testing.T, s *State, jobs ...Job) *State {
	t.Helper()
	for _, job := range jobs {
		s = applyExpecting(t, s, Enqueue("p", job), nil)
		s = applyExpecting(t, s, Cancel("p", job.AcceptedMS, Job{ID: job.ID, Attempt: 1}), nil)
	}
	return s
}

// codecRoundTrip encodes and decodes s, and checks that the jobs are unchanged.
func codecRoundTrip(t *testing.T, s, previous *State) *State {
	t.Helper()
	decoded, err := Decode(bytes.NewReader(mustEncode(t, s)), previous)
	if err != nil || JobsHash(decoded) != JobsHash(s) {
		t.Fatalf("the jobs differ after decoding (%v)", err)
	}
	return decoded
}

func TestIDIsRememberedForADay(t *testing.T) {
	s := enqueueAndCancel(t, stateRememberingIDs(t), jobWithChosenID("a", "1", 7, 100), jobWithChosenID("b", "1", 8, 200))
	restored, _ := Restored(codecRoundTrip(t, s.BackupContent(), nil), 1)
	for name, s := range map[string]*State{
		"in memory": s, "in JSON": jsonRoundTrip(t, s), "decoded": codecRoundTrip(t, s, nil), "shared": codecRoundTrip(t, s, s),
		"restored": Recovered([]*State{restored}, "n/1", 1),
	} {
		late := jobWithChosenID("a", "1", 9, 100+idRetentionMS-1)
		jobs := applyExpecting(t, s, Enqueue("p", late), nil).Pipelines[0].Jobs
		want := JobVersion{Nonce: 7, Attempt: 1, State: JobCancelled}
		if got := jobs.Holder(&late); jobs.Backlog.Len() != 0 || got.Version() != want || got.EndedMS != 100 {
			t.Errorf("%s: %d jobs wait, and the holder is %+v", name, jobs.Backlog.Len(), got)
		}
		applyExpecting(t, s, Enqueue("p", jobWithChosenID("a", "2", 9, 300)), docConflictError("a"))
		if !applyExpecting(t, s, Enqueue("p", jobWithChosenID("a", "2", 9, 100+idRetentionMS)), nil).Pipelines[0].Jobs.Backlog.Has("a") {
			t.Errorf("%s: the ID is not free after a day", name)
		}
	}
	s = enqueueAndCancel(t, s, Job{ID: "random", AcceptedMS: 200 + idRetentionMS})
	if ids := s.Pipelines[0].Jobs.IDs; ids != nil {
		t.Errorf("%d IDs are left after a day", ids.Len())
	}
}

func TestOnlyChosenIDsAreRememberedAfterUpgrade(t *testing.T) {
	history := func(s *State, nonce uint32) *State {
		s = enqueueAndCancel(t, s, jobWithChosenID("a", "1", nonce, 1), jobWithChosenID("b", "1", nonce, 2))
		return applyExpecting(t, s, Enqueue("p", jobWithChosenID("c", "1", nonce, 3)), nil)
	}
	old := stateWithJobTap(t, topology.Jobs{Max: 9, History: 1})
	if got, want := mustEncode(t, history(old, 7)), mustEncode(t, history(old, 0)); !bytes.Equal(got, want) {
		t.Errorf("under the old rules the State is\n%q, want\n%q", got, want)
	}
	if ids := history(stateRememberingIDs(t), 0).Pipelines[0].Jobs.IDs; ids != nil {
		t.Errorf("%d random IDs are remembered", ids.Len())
	}
	if got := codecRoundTrip(t, history(stateRememberingIDs(t), 7), nil).Pipelines[0].Jobs.Find("c"); got.Nonce != 7 {
		t.Errorf("a stored job of the backlog has the nonce %d, want 7", got.Nonce)
	}
}

func TestPipelineWithTheMostIDsLosesItsOldest(t *testing.T) {
	s := &State{Pipelines: []Pipeline{{Jobs: new(Jobs)}, {}, {Jobs: new(Jobs)}}}
	for i := range 8 {
		s.Pipelines[min(i/2, 1)*2].Jobs.addPastJob(&Job{ID: fmt.Sprint(i), Nonce: 1, State: JobDone, EndedMS: int64(i)})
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
	first := jobWithChosenID("a", "1", 7, 100)
	later, withCallback := first, first
	later.AtMS = 5000
	withCallback.Callback = "http://a"
	empty := stateRememberingIDs(t)
	for name, c := range map[string]struct {
		before  *State
		attempt int
	}{
		"none":               {empty, 1},
		"scheduled":          {applyExpecting(t, empty, Enqueue("p", later), nil), 1},
		"ready":              {applyExpecting(t, empty, Enqueue("p", first), nil), 1},
		"ended":              {enqueueAndCancel(t, empty, first), 2},
		"out of the history": {enqueueAndCancel(t, empty, first, Job{ID: "b"}), 2},
		"not called back":    {enqueueAndCancel(t, empty, withCallback, Job{ID: "b"}), 2},
	} {
		job := jobWithChosenID("a", "2", 8, 200)
		job.AtMS = 300
		command := Replace("p", job, c.before.Pipelines[0].Jobs.Holder(&job).Version())
		s := applyExpecting(t, applyExpecting(t, c.before, command, nil), command, nil)
		jobs := jsonRoundTrip(t, s).Pipelines[0].Jobs
		got := jobs.Find("a")
		if got.Attempt != c.attempt || got.AtMS != 300 || string(got.Doc) != "2" || jobs.Backlog.byAge.Len() != 1 {
			t.Errorf("%s: got %+v, want attempt %d alone", name, got, c.attempt)
		}
		if slices.ContainsFunc(jobs.All(), func(j *Job) bool { return j.ID == "a" }) || jobs.AwaitsCallbacks() != (name == "not called back") {
			t.Errorf("%s: the history has %+v, and %d callbacks are left", name, jobs.All(), len(jobs.PendingCallbacks))
		}
		changed := errors.New("job a has changed meanwhile: try again")
		s = applyExpecting(t, s, Replace("p", jobWithChosenID("a", "3", 9, 200), got.Version()), nil)
		s = applyExpecting(t, s, command, changed)
		s = applyExpecting(t, s, Release("p", 1, 200), nil)
		applyExpecting(t, s, Replace("p", jobWithChosenID("a", "4", 10, 200), s.Pipelines[0].Jobs.Open[0].Version()), changed)
	}
}

func TestReplaceSucceedsInFullPipeline(t *testing.T) {
	s := applyExpecting(t, stateWithJobTap(t, topology.Jobs{Max: 1, History: 1}), Replace("p", jobWithChosenID("a", "1", 7, 1), JobVersion{}), nil)
	s = applyExpecting(t, s, Replace("p", jobWithChosenID("a", "2", 8, 2), s.Pipelines[0].Jobs.Find("a").Version()), nil)
	applyExpecting(t, s, Replace("p", jobWithChosenID("b", "1", 9, 3), JobVersion{}), ErrBusy)
}

func FuzzReadJobIDs(f *testing.F) {
	jobs := new(Jobs)
	jobs.addPastJob(&Job{ID: "a", Nonce: 1, State: JobFailed})
	var stored bytes.Buffer
	_, _ = jobs.IDs.WriteTo(&stored) // writing to a bytes.Buffer cannot fail
	f.Add(stored.Bytes())
	f.Add(stored.Bytes()[:stored.Len()-1])
	f.Fuzz(func(t *testing.T, data []byte) {
		decoded, err := readJobIDs(bytes.NewReader(data))
		if err != nil {
			return
		}
		var reencoded bytes.Buffer
		n, _ := decoded.WriteTo(&reencoded)
		if n != decoded.EncodedSize() || !bytes.HasPrefix(data, reencoded.Bytes()[:idsHeaderBytes]) {
			t.Errorf("%x was written back as %x", data, reencoded.Bytes())
		}
	})
}
