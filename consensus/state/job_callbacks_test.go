package state

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"

	"weir/topology"
)

// pendingCallbacks returns the numbers of the ended jobs whose callbacks have no outcome yet.
func pendingCallbacks(s *State) (numbers []uint64) {
	for job := range s.Pipelines[0].Jobs.Uncalled() {
		numbers = append(numbers, job.Number)
	}
	return numbers
}

// A job that is evicted from the history, or replaced by a retry, is retained for its callback. This requires feature
// version 1.
func TestJobIsRetainedForItsCallback(t *testing.T) {
	for features, want := range []string{"[3]", "[1 2 3]"} {
		s := stateWithJobTap(t, topology.Jobs{Max: 9, History: 1})
		s.FeatureVersion = features
		doc := []byte("1")
		s = applyExpecting(t, s, Submit("p", Job{ID: "a", Doc: doc, Callback: "u"}, Job{ID: "b", Doc: doc, Callback: "u"}), nil)
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 1, Ended: JobDone}, JobUpdate{Number: 2, Ended: JobDone}), nil)
		s = applyExpecting(t, s, Retry("p", "b", 2, 0), nil)
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 3, Ended: JobDone}), nil)
		if got := fmt.Sprint(pendingCallbacks(s)); got != want {
			t.Fatalf("rules %d: jobs %s await their callbacks, want %s", features, got, want)
		}
		if features == 0 {
			continue
		}
		var decoded Jobs
		b, _ := json.Marshal(s.Pipelines[0].Jobs)
		if err := json.Unmarshal(b, &decoded); err != nil || decoded.openBytes != s.Pipelines[0].Jobs.openBytes || decoded.openBytes == 0 {
			t.Errorf("a node that reads the snapshot counts %d bytes, the others %d: %v", decoded.openBytes, s.Pipelines[0].Jobs.openBytes, err)
		}
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 3, Called: "200 OK"}), nil)
		s = applyExpecting(t, s, Retry("p", "a", 1, 0), nil)
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 4, Ended: JobDone}), nil)
		if jobs := s.Pipelines[0].Jobs; jobs.Find("b") != nil || len(jobs.All()) != 1 || fmt.Sprint(pendingCallbacks(s)) != "[2 1 4]" {
			t.Errorf("an earlier attempt stands for its job, or is not called: %v", pendingCallbacks(s))
		}
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 1, Called: "200 OK"}, JobUpdate{Number: 2, Called: "given up"}), nil)
		if jobs := s.Pipelines[0].Jobs; jobs.PendingCallbacks != nil || jobs.openBytes != 0 {
			t.Errorf("%d jobs and %d bytes stay after their callbacks", len(jobs.PendingCallbacks), jobs.openBytes)
		}
	}
}

// Pending callbacks cause submissions to be rejected before the jobs exceed their space, and a callback's outcome frees
// space again.
func TestPendingCallbacksBlockSubmits(t *testing.T) {
	s := stateWithJobTap(t, topology.Jobs{Max: 9, History: 10_000})
	s.FeatureVersion = 1
	job := Job{ID: "0", Doc: make([]byte, JobBytesMax), Callback: "u"}
	n := uint64(0)
	for n < 1000 && s.applySubmit("p", []Job{job}) == nil {
		n++
		job.ID = fmt.Sprint(n)
		if _, err := s.applyJobUpdates("p", []JobUpdate{{Number: n, Ended: JobDone}}); err != nil {
			t.Fatal(err)
		}
	}
	if open, ended := s.totalJobBytes(); open > maxAcceptBytes || ended > maxHistoryBytes || len(pendingCallbacks(s)) != int(n) {
		t.Fatalf("%d and %d bytes; %d of %d jobs await their callbacks", open, ended, len(pendingCallbacks(s)), n)
	}
	if _, err := s.applyJobUpdates("p", []JobUpdate{{Number: 1, Called: "200 OK"}}); err != nil || s.applySubmit("p", []Job{job}) != nil {
		t.Errorf("an outcome makes no room: %v", err)
	}
}

// A recovered log ignores job updates and checkpoints that belong to the old log, and restarts its open jobs.
func TestRecoveryRestartsOpenJobs(t *testing.T) {
	old := stateWithJobTap(t, topology.Jobs{Max: 9, History: 9})
	old = applyExpecting(t, old, Claims("p", Claim{Role: "accept", Partition: "jobs", Holder: "n1", Gen: 7}), nil)
	old = applyExpecting(t, old, Submit("p", Job{ID: "a", Doc: []byte("1")}), nil)
	old = applyExpecting(t, old, UpdateJobs("p", JobUpdate{Number: 1, Result: &JobResult{Body: []byte("part")}}), nil)
	if s := Recovered([]*State{old}, "n2/x", 0); !reflect.DeepEqual(s.Pipelines, old.Pipelines) {
		t.Error("the jobs have new numbers while older programs may run")
	}
	old.FeatureVersion = 1
	before, _ := json.Marshal(old)
	s := Recovered([]*State{old}, "n2/x", 0)
	if after, _ := json.Marshal(old); string(after) != string(before) {
		t.Error("the recovery has changed the old State")
	}
	s = applyExpecting(t, s, Submit("p", Job{ID: "b", Doc: []byte("2")}), nil)
	lost := old.Pipelines[0].Claims[0]
	next := applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 1, Ended: JobDone}, JobUpdate{Number: 2, Ended: JobDone}), nil)
	next = applyExpecting(t, next, Checkpoints(Checkpoint{
		Pipeline: "p", Role: "accept", Partition: "jobs", Claim: lost.Number, Gen: lost.Gen, Next: 9, Position: []byte("position"),
	}), nil)
	p := next.Pipelines[0]
	if len(p.Jobs.Open) != 2 || p.Jobs.Open[0].Results != nil || !reflect.DeepEqual(p.Claims, s.Pipelines[0].Claims) || p.Claims[0].Gen == lost.Gen {
		t.Errorf("%d jobs are open, the claim is %+v", len(p.Jobs.Open), p.Claims)
	}
}
