package state

import (
	"encoding/json"
	"fmt"
	"reflect"
	"testing"

	"weir/topology"
)

func uncalledNumbers(s *State) (numbers []uint64) {
	for job := range s.Pipelines[0].Jobs.Uncalled() {
		numbers = append(numbers, job.Number)
	}
	return numbers
}

// A job that the history drops, or that a retry replaces, stays for its callback, but only where all nodes know that rule.
func TestJobStaysForItsCallback(t *testing.T) {
	for rules, want := range []string{"[3]", "[1 2 3]"} {
		s := jobsState(t, topology.Jobs{Max: 9, History: 1})
		s.Rules = rules
		doc := []byte("1")
		s = carriedOut(t, s, Submit("p", Job{ID: "a", Doc: doc, Callback: "u"}, Job{ID: "b", Doc: doc, Callback: "u"}), nil)
		s = carriedOut(t, s, Tell("p", News{Number: 1, Ended: JobDone}, News{Number: 2, Ended: JobDone}), nil)
		s = carriedOut(t, s, Retry("p", "b", 2, 0), nil)
		s = carriedOut(t, s, Tell("p", News{Number: 3, Ended: JobDone}), nil)
		if got := fmt.Sprint(uncalledNumbers(s)); got != want {
			t.Fatalf("rules %d: jobs %s await their callbacks, want %s", rules, got, want)
		}
		if rules == 0 {
			continue
		}
		var read Jobs
		b, _ := json.Marshal(s.Pipelines[0].Jobs)
		if err := json.Unmarshal(b, &read); err != nil || read.openBytes != s.Pipelines[0].Jobs.openBytes || read.openBytes == 0 {
			t.Errorf("a node that reads the snapshot counts %d bytes, the others %d: %v", read.openBytes, s.Pipelines[0].Jobs.openBytes, err)
		}
		s = carriedOut(t, s, Tell("p", News{Number: 3, Called: "200 OK"}), nil)
		s = carriedOut(t, s, Retry("p", "a", 1, 0), nil)
		s = carriedOut(t, s, Tell("p", News{Number: 4, Ended: JobDone}), nil)
		if jobs := s.Pipelines[0].Jobs; jobs.Find("b") != nil || len(jobs.All()) != 1 || fmt.Sprint(uncalledNumbers(s)) != "[2 1 4]" {
			t.Errorf("an earlier attempt stands for its job, or is not called: %v", uncalledNumbers(s))
		}
		s = carriedOut(t, s, Tell("p", News{Number: 1, Called: "200 OK"}, News{Number: 2, Called: "given up"}), nil)
		if jobs := s.Pipelines[0].Jobs; jobs.Calling != nil || jobs.openBytes != 0 {
			t.Errorf("%d jobs and %d bytes stay after their callbacks", len(jobs.Calling), jobs.openBytes)
		}
	}
}

// Callbacks without an outcome refuse submits before the jobs outgrow their room, and an outcome makes room.
func TestCallbacksHoldUpSubmits(t *testing.T) {
	s := jobsState(t, topology.Jobs{Max: 9, History: 10_000})
	s.Rules = 1
	job := Job{ID: "0", Doc: make([]byte, JobBytesMax), Callback: "u"}
	n := uint64(0)
	for n < 1000 && s.submit("p", []Job{job}) == nil {
		n++
		job.ID = fmt.Sprint(n)
		if _, err := s.tell("p", []News{{Number: n, Ended: JobDone}}); err != nil {
			t.Fatal(err)
		}
	}
	if open, ended := s.jobsBytes(); open > acceptBytesMax || ended > endedBytesMax || len(uncalledNumbers(s)) != int(n) {
		t.Fatalf("%d and %d bytes; %d of %d jobs await their callbacks", open, ended, len(uncalledNumbers(s)), n)
	}
	if _, err := s.tell("p", []News{{Number: 1, Called: "200 OK"}}); err != nil || s.submit("p", []Job{job}) != nil {
		t.Errorf("an outcome makes no room: %v", err)
	}
}

// A recovered log takes no news and no checkpoint of the old one, and its open jobs start again.
func TestJobsOfARecoveredLog(t *testing.T) {
	old := jobsState(t, topology.Jobs{Max: 9, History: 9})
	old = carriedOut(t, old, Claims("p", Claim{Role: "accept", Partition: "jobs", Holder: "n1", Gen: 7}), nil)
	old = carriedOut(t, old, Submit("p", Job{ID: "a", Doc: []byte("1")}), nil)
	old = carriedOut(t, old, Tell("p", News{Number: 1, Result: &JobResult{Body: []byte("part")}}), nil)
	if s := Recovered([]*State{old}, "n2/x", 0); !reflect.DeepEqual(s.Pipelines, old.Pipelines) {
		t.Error("the jobs have new numbers while older programs may run")
	}
	old.Rules = 1
	before, _ := json.Marshal(old)
	s := Recovered([]*State{old}, "n2/x", 0)
	if after, _ := json.Marshal(old); string(after) != string(before) {
		t.Error("the recovery has changed the old State")
	}
	s = carriedOut(t, s, Submit("p", Job{ID: "b", Doc: []byte("2")}), nil)
	lost := old.Pipelines[0].Claims[0]
	next := carriedOut(t, s, Tell("p", News{Number: 1, Ended: JobDone}, News{Number: 2, Ended: JobDone}), nil)
	next = carriedOut(t, next, Checkpoints(Checkpoint{
		Pipeline: "p", Role: "accept", Partition: "jobs", Claim: lost.Number, Gen: lost.Gen, Next: 9, Position: []byte("position"),
	}), nil)
	p := next.Pipelines[0]
	if len(p.Jobs.Open) != 2 || p.Jobs.Open[0].Results != nil || !reflect.DeepEqual(p.Claims, s.Pipelines[0].Claims) || p.Claims[0].Gen == lost.Gen {
		t.Errorf("%d jobs are open, the claim is %+v", len(p.Jobs.Open), p.Claims)
	}
}
