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

// fullJobs returns a State of 320 pipelines in which ended jobs, open jobs, results and failures have taken all room that they get.
func fullJobs(t testing.TB) *State {
	s := &State{}
	for i := range pipelinesMax + chainsMax {
		roles := []topology.Role{{Name: "accept", Jobs: &topology.Jobs{Max: 10_000, History: 10_000}}}
		s.Pipelines = append(s.Pipelines, Pipeline{Pipeline: topology.Pipeline{Name: fmt.Sprintf("p%03d", i), Roles: roles}})
	}
	large, text := make([]byte, JobBytesMax), strings.Repeat("<", 2<<10)
	failure := &JobFailure{Role: strings.Repeat("r", 63), Reason: text, Stderr: text}
	tell := func(name string, news ...News) {
		next := *s
		if _, err := next.tell(name, news); err == nil {
			s = &next
		} else if err != ErrBusy || news[0].Result == nil || s.HasRoomForResults() {
			t.Fatal(err)
		}
	}
	for i, p := range s.Pipelines {
		job, news := Job{ID: "large", Doc: large, Callback: text}, News{Number: 1, Failure: failure, Ended: JobDone, AtMS: 1}
		if i == 0 {
			job, news.Failure = Job{ID: "small", Doc: []byte("1")}, nil
		}
		if err := s.submit(p.Name, []Job{job}); err != nil {
			t.Fatal(err)
		}
		tell(p.Name, news)
	}
	for _, p := range s.Pipelines {
		jobs, limits, _ := s.editAccepting(p.Name)
		for i := range 100 {
			_, _ = jobs.accept(&Job{ID: fmt.Sprint(i), Doc: []byte("1"), AcceptedMS: 2e12, TimeoutMS: 1e8, AllowPartial: true}, limits)
		}
	}
	for _, p := range s.Pipelines {
		tell(p.Name, News{Number: 2, Result: &JobResult{Body: large}})
		var news []News
		for _, job := range p.Jobs.Open {
			news = append(news, News{Number: job.Number, Failure: failure})
		}
		tell(p.Name, news...)
	}
	return s
}

// Whatever jobs do, they leave 3 MiB of a frame to the rest of the State.
func TestJobsFitAFrame(t *testing.T) {
	tier.Slow(t)
	s := fullJobs(t)
	b, err := json.Marshal(s)
	if t.Logf("the State has %d bytes", len(b)); err != nil || len(b) > frameBytesMax-3<<20 {
		t.Fatalf("that is too much: %v", err)
	}
	if s.Pipelines[0].Jobs.Find("small") == nil {
		t.Error("the large jobs of other pipelines have pushed out a small one")
	}
	var read State
	if err := json.Unmarshal(b, &read); err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(read.jobsBytes()), fmt.Sprint(s.jobsBytes()); got != want {
		t.Errorf("a node that reads the snapshot counts %s bytes, the others %s", got, want)
	}
	for _, p := range s.Pipelines {
		if len(p.Jobs.Open) == 0 && p.Jobs.used() == math.MaxInt64 {
			t.Fatalf("pipeline %s has no open job, and counts as in use", p.Name)
		}
	}
}

// BenchmarkFullState is what it costs to bring the largest State to a node that joins, without the network.
func BenchmarkFullState(b *testing.B) {
	s := fullJobs(b)
	for b.Loop() {
		text, _ := json.Marshal(s)
		if err := json.Unmarshal(text, new(State)); err != nil {
			b.Fatal(err)
		}
		b.SetBytes(int64(len(text)))
	}
}

// Both limits of a pipeline hold for a submit and for a retry.
func TestJobLimits(t *testing.T) {
	doc := make([]byte, JobBytesMax)
	for _, limits := range []topology.Jobs{{Max: 1, History: 9}, {Max: 9, Bytes: 128 << 10, History: 9}} {
		s := carriedOut(t, jobsState(t, limits), Submit("p", Job{ID: "a", Doc: doc}), nil)
		s = carriedOut(t, s, Submit("p", Job{ID: "b", Doc: doc}), ErrBusy)
		s = carriedOut(t, s, Probe("p", "b"), ErrBusy)
		s = carriedOut(t, s, Probe("p", "b", "a"), nil)
		s = carriedOut(t, s, Tell("p", News{Number: 1, Ended: JobDone}), nil)
		s = carriedOut(t, s, Submit("p", Job{ID: "b", Doc: doc}), nil)
		s = carriedOut(t, s, Retry("p", "a", 1, 0), ErrBusy)
		s = carriedOut(t, s, Tell("p", News{Number: 2, Ended: JobDone}), nil)
		jobs := carriedOut(t, s, Retry("p", "a", 1, 0), nil).Pipelines[0].Jobs
		if jobs.openBytes != jobs.Find("a").bytes() || jobs.endedBytes != jobs.Find("b").bytes() {
			t.Errorf("the jobs count as %d and %d bytes", jobs.openBytes, jobs.endedBytes)
		}
	}
}
