package node

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"weir/internal/base/wait"
	"weir/internal/tier"
	"weir/node/api"
)

// slowOutputRoles defines the roles around a stateful role under test. The role slow is interrupted if the job that
// its line belongs to has already ended.
const slowOutputRoles = "roles:\n  in: {tap: jobs}\n  slow: {sh: 'sleep 0.5; cat'}\n  out: {sink: {file: out}}\n"

// finishJob submits a document, and waits until its job is done.
func (c *loopbackCluster) finishJob(ctx context.Context, doc string) {
	job, err := c.first.Submit(ctx, api.Submit{Pipeline: "p", Doc: []byte(doc)})
	c.must(err)
	job, err = c.first.Wait(ctx, job.ID)
	c.must(err)
	c.must(job.Err())
}

func TestJobWaitsForItsLineAfterDedupe(t *testing.T) {
	tier.Slow(t)
	c := newLoopbackCluster(t, "graph: in -> once -> slow -> out\n"+slowOutputRoles+"  once: {dedupe: {key: .k}}\n")
	c.start("a", "in", "once", "slow", "out")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 2 {
		c.finishJob(ctx, `{"k":1}`)
		c.checkOutput(`{"k":1}`)
	}
}

func TestFailedLineOfWindowOutlivesItsJob(t *testing.T) {
	tier.Slow(t)
	c := newLoopbackCluster(t, "graph: in -> sum -> out; sum.dead -> slow -> out\n"+slowOutputRoles+
		"  sum: {aggregate: {into: {n: count}, window: {size: 1m, time: .t}}}\n")
	c.start("a", "in", "sum", "slow", "out")
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	c.finishJob(ctx, `{"t":"never"}`)
	for wait.Sleep(ctx, 10*time.Millisecond) == nil {
		if info, err := os.Stat(filepath.Join(c.dir, "out")); err == nil && info.Size() > 0 {
			break
		}
	}
	c.checkOutput(`{"t":"never"}`)
}
