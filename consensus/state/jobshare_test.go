package state

import (
	"encoding/json"
	"fmt"
	"testing"

	"weir/internal/tier"
	"weir/topology"
)

// Stalled pipelines take all room that they get, for jobs of any size and for results. The last pipeline still runs the largest job.
func TestStalledPipelinesStopNoOther(t *testing.T) {
	tier.Slow(t)
	large := make([]byte, JobBytesMax)
	for _, docBytes := range []int{2000, 20_000, JobBytesMax} {
		s := &State{}
		apply := func(c Command) (refused error) {
			command, _ := json.Marshal(c)
			next, refused, err := Next(s, &Entry{Index: s.Index + 1, Command: command})
			if err != nil {
				t.Fatal(err)
			}
			s = next
			if s.NeedsReserves() { // as the leader does
				command, _ = json.Marshal(Raise(NewestRules()))
				s, _, _ = Next(s, &Entry{Index: s.Index + 1, Command: command})
			}
			return refused
		}
		start := func(name string, doc []byte, count int) {
			roles := []topology.Role{{Name: "accept", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 100_000, History: 9}}}
			jobs := make([]Job, count)
			for i := range jobs {
				jobs[i] = Job{ID: fmt.Sprint(i), Doc: doc}
			}
			apply(Create(topology.Pipeline{Name: name, Version: 1, Roles: roles}))
			apply(Release(name, WindowMax, 0))
			if _, refused := s.changeQueue(Enqueue(name, jobs...)); refused != nil { // without JSON, which takes seconds
				t.Fatal(refused)
			}
			apply(Release(name, WindowMax, 0))
		}
		for i := range pipelinesMax - 1 {
			name := fmt.Sprint("stalled", i)
			start(name, large[:docBytes], max(acceptBytesMax>>i, openReserveBytes)/docBytes)
			if i == 0 && s.Rules != rulesQueue {
				t.Fatal("one pipeline has raised the rules")
			}
		}
		for _, p := range s.Pipelines {
			for _, job := range p.Jobs.Open {
				next := *s
				if _, err := next.tell(p.Name, []News{{Number: job.Number, Result: &JobResult{Body: large}}}); err == nil {
					s = &next
				}
			}
		}
		start("well", large, 1)
		if well, _ := s.Pipeline("well"); len(well.Jobs.Open) != 1 {
			t.Fatalf("beside jobs of %d bytes, no job starts", docBytes)
		}
		if refused := apply(Tell("well", News{Number: 1, Result: &JobResult{Body: large}})); refused != nil {
			t.Errorf("beside jobs of %d bytes, its result is refused: %v", docBytes, refused)
		}
		if common, _ := s.jobsBytes(); common > openBytesMax {
			t.Errorf("the jobs have %d bytes beyond their reserves", common)
		}
	}
}

func TestReservesFitAState(t *testing.T) {
	if most := frameBytesMax + (pipelinesMax+chainsMax)*openReserveBytes + 2*retiredBytesMax; most > headBytesMax {
		t.Errorf("a State may have %d bytes", most)
	}
}

func TestFullBacklogsLeaveAReserve(t *testing.T) {
	s := &State{Rules: rulesReserve}
	for range pipelinesMax + chainsMax {
		jobs := &Jobs{Backlog: new(Backlog)}
		s.Pipelines = append(s.Pipelines, Pipeline{Jobs: jobs})
		if jobs.Backlog.bytes = s.backlogRoom(jobs); jobs.Backlog.bytes < backlogReserveBytes {
			t.Fatalf("pipeline %d has room for %d bytes", len(s.Pipelines), jobs.Backlog.bytes)
		}
	}
}
