package sim

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/jobs"
	"weir/internal/tier"
	"weir/stream"
)

// plantedJobBugs are bugs that the test plants in the nodes, each with text that the checks must report for it.
var plantedJobBugs = []struct {
	name, wantProblem string
	plant             func(*jobHarness)
}{
	{"the result of an older attempt is taken", "want that of attempt", plantStaleResults},
	{"compaction forgets accepted jobs", "not linearizable", func(r *jobHarness) { r.wraps.Snapshot = withoutOpenJobs }},
	{"a job runs after its refusal", "was refused, and done", plantResubmitRejected},
	{"two homes", "has two roots", func(r *jobHarness) { r.tap = duplicatingJobTap{new(jobs.Tap)} }},
}

func TestChecksFindPlantedJobBugs(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, bug := range plantedJobBugs {
		t.Run(bug.name, func(t *testing.T) {
			for seed := range uint64(maxPlantedSeeds) {
				for _, problem := range runJobs(t, 2*seed, 100, bug.plant, injectNodeFaults) {
					if strings.Contains(problem, bug.wantProblem) {
						t.Logf("seed %d: %s", 2*seed, problem)
						return
					}
				}
			}
			t.Errorf("not noticed with %d seeds", maxPlantedSeeds)
		})
	}
}

type proposeFunc = func(context.Context, state.Command) error

// plantStaleResults makes a node report the first result of a job for its later attempts too.
func plantStaleResults(r *jobHarness) {
	var first sync.Map // by job ID
	r.wraps.Propose = func(ctx context.Context, c state.Command, next proposeFunc) error {
		c.JobUpdates = slices.Clone(c.JobUpdates)
		for i, n := range c.JobUpdates {
			if n.Result != nil {
				id, _ := r.ids.Load(n.Number)
				old, _ := first.LoadOrStore(id, &state.JobResult{ID: n.Result.ID, Body: slices.Clone(n.Result.Body)})
				c.JobUpdates[i].Result = old.(*state.JobResult)
			}
		}
		return next(ctx, c)
	}
}

// withoutOpenJobs returns a copy of s that has only the finished jobs.
func withoutOpenJobs(s *state.State) *state.State {
	pruned := *s
	pruned.Pipelines = slices.Clone(s.Pipelines)
	for i, p := range pruned.Pipelines {
		if p.Jobs != nil {
			pruned.Pipelines[i].Jobs = &state.Jobs{Last: p.Jobs.Last, Ended: p.Jobs.Ended}
		}
	}
	return &pruned
}

// plantResubmitRejected makes a node propose rejected jobs again later.
func plantResubmitRejected(r *jobHarness) {
	r.wraps.Propose = func(ctx context.Context, c state.Command, next proposeFunc) error {
		err := next(ctx, c)
		if errors.Is(err, state.ErrBusy) && len(c.Jobs) > 0 {
			r.clients.Go(func() { // bounded by the timeout of the proposal
				time.Sleep(10 * time.Second)
				_ = next(r.ctx, state.Submit(c.Name, state.Job{ID: c.Jobs[0].ID, Doc: []byte(`{}`)}))
			})
		}
		return err
	}
}

// duplicatingJobTap is a faulty tap with two partitions, each of which has all jobs. The leader assigns them to two
// nodes.
type duplicatingJobTap struct{ *jobs.Tap }

func (t duplicatingJobTap) In(log jobs.Log, pipeline string) stream.Tap {
	return duplicatingJobTap{t.Tap.In(log, pipeline).(*jobs.Tap)}
}

func (t duplicatingJobTap) Partitions(ctx context.Context) ([]string, error) {
	names, err := t.Tap.Partitions(ctx)
	return append(names, "again"), err
}
