package state

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/topology"
)

// stateAtJobLimits returns a State with 320 pipelines, in which ended jobs, open jobs, results and failures use all the
// space that they are allowed.
func stateAtJobLimits(t testing.TB) *State {
	s := &State{}
	for i := range maxPipelines + maxProcessorPipelines {
		roles := []topology.Role{{Name: "accept", Jobs: &topology.Jobs{Max: 10_000, History: 10_000}}}
		s.Pipelines = append(s.Pipelines, Pipeline{Pipeline: topology.Pipeline{Name: fmt.Sprintf("p%03d", i), Roles: roles}})
	}
	large, text := make([]byte, JobBytesMax), strings.Repeat("<", 2<<10)
	failure := &JobFailure{Role: strings.Repeat("r", 63), Reason: text, Stderr: text}
	update := func(name string, updates ...JobUpdate) {
		next := *s
		if _, err := next.applyJobUpdates(name, updates); err == nil {
			s = &next
		} else if err != ErrBusy || updates[0].Result == nil || s.HasCapacityForResults() {
			t.Fatal(err)
		}
	}
	for i, p := range s.Pipelines {
		job, end := Job{ID: "large", Doc: large, Callback: text}, JobUpdate{Number: 1, Failure: failure, Ended: JobDone, AtMS: 1}
		if i == 0 {
			job, end.Failure = Job{ID: "small", Doc: []byte("1")}, nil
		}
		if err := s.applySubmit(p.Name, []Job{job}); err != nil {
			t.Fatal(err)
		}
		update(p.Name, end)
	}
	for _, p := range s.Pipelines {
		jobs, limits, _ := s.prepareSubmit(p.Name)
		for i := range 100 {
			_, _ = jobs.openAttempt(&Job{ID: fmt.Sprint(i), Doc: []byte("1"), AcceptedMS: 2e12, TimeoutMS: 1e8, AllowPartial: true}, limits)
		}
	}
	for _, p := range s.Pipelines {
		update(p.Name, JobUpdate{Number: 2, Result: &JobResult{Body: large}})
		var updates []JobUpdate
		for _, job := range p.Jobs.Open {
			updates = append(updates, JobUpdate{Number: job.Number, Failure: failure})
		}
		update(p.Name, updates...)
	}
	return s
}

// Even at their limits, jobs leave 3 MiB of a consensus message for the rest of the State.
func TestJobsFitAFrame(t *testing.T) {
	tier.Slow(t)
	s := stateAtJobLimits(t)
	b, err := json.Marshal(s)
	if t.Logf("the State has %d bytes", len(b)); err != nil || len(b) > maxFrameBytes-3<<20 {
		t.Fatalf("that is too much: %v", err)
	}
	if s.Pipelines[0].Jobs.Find("small") == nil {
		t.Error("the large jobs of other pipelines have pushed out a small one")
	}
	var decoded State
	if err := json.Unmarshal(b, &decoded); err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(decoded.totalJobBytes()), fmt.Sprint(s.totalJobBytes()); got != want {
		t.Errorf("a node that reads the snapshot counts %s bytes, the others %s", got, want)
	}
	for _, p := range s.Pipelines {
		if len(p.Jobs.Open) == 0 && p.Jobs.lastUsedMS() == math.MaxInt64 {
			t.Fatalf("pipeline %s has no open job, and counts as in use", p.Name)
		}
	}
}

// BenchmarkFullState measures the cost of transferring the largest State to a joining node, excluding the network.
func BenchmarkFullState(b *testing.B) {
	s := stateAtJobLimits(b)
	for b.Loop() {
		text, _ := json.Marshal(s)
		if err := json.Unmarshal(text, new(State)); err != nil {
			b.Fatal(err)
		}
		b.SetBytes(int64(len(text)))
	}
}

// Both the count limit and the byte limit of a pipeline apply to submissions and to retries.
func TestJobLimitsApplyToSubmitAndRetry(t *testing.T) {
	doc := make([]byte, JobBytesMax)
	for _, limits := range []topology.Jobs{{Max: 1, History: 9}, {Max: 9, Bytes: 128 << 10, History: 9}} {
		s := applyExpecting(t, stateWithJobTap(t, limits), Submit("p", Job{ID: "a", Doc: doc}), nil)
		s = applyExpecting(t, s, Submit("p", Job{ID: "b", Doc: doc}), ErrBusy)
		s = applyExpecting(t, s, Probe("p", "b"), ErrBusy)
		s = applyExpecting(t, s, Probe("p", "b", "a"), nil)
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 1, Ended: JobDone}), nil)
		s = applyExpecting(t, s, Submit("p", Job{ID: "b", Doc: doc}), nil)
		s = applyExpecting(t, s, Retry("p", "a", 1, 0), ErrBusy)
		s = applyExpecting(t, s, UpdateJobs("p", JobUpdate{Number: 2, Ended: JobDone}), nil)
		jobs := applyExpecting(t, s, Retry("p", "a", 1, 0), nil).Pipelines[0].Jobs
		if jobs.openBytes != jobs.Find("a").accountedBytes() || jobs.endedBytes != jobs.Find("b").accountedBytes() {
			t.Errorf("the jobs count as %d and %d bytes", jobs.openBytes, jobs.endedBytes)
		}
	}
}
