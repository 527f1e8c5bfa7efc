package sim

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/consensus"
	"weir/internal/tier"
	"weir/node/job"
	"weir/stream"
)

// plantedInJobs are bugs in the nodes, and what the checks must say of each.
var plantedInJobs = []struct {
	name, says string
	plant      func(*jobsRun)
}{
	{"the result of an older attempt is taken", "want that of attempt", takeOldResults},
	{"compaction forgets accepted jobs", "not linearizable", func(r *jobsRun) { r.wraps.Snapshot = withoutOpenJobs }},
	{"a job runs after its refusal", "was refused, and done", keepRefused},
	{"two homes", "has two roots", func(r *jobsRun) { r.tap = twoHomes{new(job.Tap)} }},
}

func TestPlantedInJobs(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, bug := range plantedInJobs {
		t.Run(bug.name, func(t *testing.T) {
			for seed := range uint64(plantedSeeds) {
				for _, why := range runJobs(t, 2*seed, 100, bug.plant, harm) {
					if strings.Contains(why, bug.says) {
						t.Logf("seed %d: %s", 2*seed, why)
						return
					}
				}
			}
			t.Errorf("not noticed with %d seeds", plantedSeeds)
		})
	}
}

type propose = func(context.Context, consensus.Command) error

// takeOldResults makes a node report the first result of a job for its later attempts too.
func takeOldResults(r *jobsRun) {
	var first sync.Map // results by the ID of the job
	r.wraps.Propose = func(ctx context.Context, c consensus.Command, next propose) error {
		c.News = slices.Clone(c.News)
		for i, n := range c.News {
			if n.Result != nil {
				id, _ := r.ids.Load(n.Number)
				old, _ := first.LoadOrStore(id, &consensus.JobResult{ID: n.Result.ID, Body: slices.Clone(n.Result.Body)})
				c.News[i].Result = old.(*consensus.JobResult)
			}
		}
		return next(ctx, c)
	}
}

// withoutOpenJobs returns a State that has only the ended jobs.
func withoutOpenJobs(s *consensus.State) *consensus.State {
	less := *s
	less.Pipelines = slices.Clone(s.Pipelines)
	for i, p := range less.Pipelines {
		if p.Jobs != nil {
			less.Pipelines[i].Jobs = &consensus.Jobs{Last: p.Jobs.Last, Ended: p.Jobs.Ended}
		}
	}
	return &less
}

// keepRefused makes a node propose refused jobs again later.
func keepRefused(r *jobsRun) {
	r.wraps.Propose = func(ctx context.Context, c consensus.Command, next propose) error {
		err := next(ctx, c)
		if errors.Is(err, consensus.ErrBusy) && len(c.Jobs) > 0 {
			r.clients.Go(func() { // ended by the timeout of the proposal
				time.Sleep(10 * time.Second)
				_ = next(r.ctx, consensus.Submit(c.Name, consensus.Job{ID: c.Jobs[0].ID, Doc: []byte(`{}`)}))
			})
		}
		return err
	}
}

// twoHomes is a tap with two partitions that both have all jobs. The leader gives them to two nodes.
type twoHomes struct{ *job.Tap }

func (t twoHomes) In(log job.Log, pipeline string) stream.Tap {
	return twoHomes{t.Tap.In(log, pipeline).(*job.Tap)}
}

func (t twoHomes) Partitions(ctx context.Context) ([]string, error) {
	names, err := t.Tap.Partitions(ctx)
	return append(names, "again"), err
}
