package state

import (
	"encoding/json"
	"fmt"
	"testing"

	"weir/internal/formatversion"
	"weir/internal/tier"
	"weir/topology"
)

// Stalled pipelines fill all the space that they can get, with jobs of various sizes and with results. One more pipeline
// must still be able to run a job of the maximum size.
func TestStalledPipelinesCannotStarveOthers(t *testing.T) {
	tier.Slow(t)
	large := make([]byte, JobBytesMax)
	for _, docBytes := range []int{2000, 20_000, JobBytesMax} {
		s := &State{}
		apply := func(c Command) (rejection error) {
			command, _ := json.Marshal(c)
			next, rejection, err := Next(s, &Entry{Index: s.Index + 1, Command: command})
			if err != nil {
				t.Fatal(err)
			}
			s = next
			if s.NeedsReserves() { // as the leader would
				command, _ = json.Marshal(RaiseFeatureVersion(NewestFeatureVersion()))
				s, _, _ = Next(s, &Entry{Index: s.Index + 1, Command: command})
			}
			return rejection
		}
		start := func(name string, doc []byte, count int) {
			roles := []topology.Role{{Name: "accept", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 100_000, History: 9}}}
			jobs := make([]Job, count)
			for i := range jobs {
				jobs[i] = Job{ID: fmt.Sprint(i), Doc: doc}
			}
			apply(Create(topology.Pipeline{Name: name, Version: 1, Roles: roles}))
			apply(Release(name, WindowMax, 0))
			if _, err := s.applyQueueCommand(Enqueue(name, jobs...)); err != nil { // bypasses JSON, which would take seconds
				t.Fatal(err)
			}
			apply(Release(name, WindowMax, 0))
		}
		for i := range maxPipelines - 1 {
			name := fmt.Sprint("stalled", i)
			start(name, large[:docBytes], max(maxAcceptBytes>>i, openReserveBytes)/docBytes)
			if i == 0 && s.FeatureVersion != formatversion.Backlogs {
				t.Fatal("one pipeline has raised the rules")
			}
		}
		for _, p := range s.Pipelines {
			for _, job := range p.Jobs.Open {
				next := *s
				if _, err := next.applyJobUpdates(p.Name, []JobUpdate{{Number: job.Number, Result: &JobResult{Body: large}}}); err == nil {
					s = &next
				}
			}
		}
		start("well", large, 1)
		if healthy, _ := s.Pipeline("well"); len(healthy.Jobs.Open) != 1 {
			t.Fatalf("beside jobs of %d bytes, no job starts", docBytes)
		}
		if rejection := apply(UpdateJobs("well", JobUpdate{Number: 1, Result: &JobResult{Body: large}})); rejection != nil {
			t.Errorf("beside jobs of %d bytes, its result is refused: %v", docBytes, rejection)
		}
		if shared, _ := s.totalJobBytes(); shared > maxOpenBytes {
			t.Errorf("the jobs have %d bytes beyond their reserves", shared)
		}
	}
}

func TestReservesFitAState(t *testing.T) {
	if worstCase := maxFrameBytes + (maxPipelines+maxProcessorPipelines)*openReserveBytes + 2*maxRetiredBytes; worstCase > maxHeaderBytes {
		t.Errorf("a State may have %d bytes", worstCase)
	}
}

func TestFullBacklogsLeaveAReserve(t *testing.T) {
	s := &State{FeatureVersion: formatversion.JobReserves}
	for range maxPipelines + maxProcessorPipelines {
		jobs := &Jobs{Backlog: new(Backlog)}
		s.Pipelines = append(s.Pipelines, Pipeline{Jobs: jobs})
		if jobs.Backlog.totalBytes = s.backlogCapacity(jobs); jobs.Backlog.totalBytes < backlogReserveBytes {
			t.Fatalf("pipeline %d has room for %d bytes", len(s.Pipelines), jobs.Backlog.totalBytes)
		}
	}
}
