package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/internal/tier"
	"weir/node/api"
)

func TestSuccessfulRetryDropsDeadLettersOfItsJob(t *testing.T) {
	tier.Slow(t)
	fixed := filepath.Join(t.TempDir(), "fixed")
	c := newLoopbackCluster(t, fmt.Sprintf("graph: in -> work -> out\nroles:\n  in: {tap: jobs}\n  out: {sink: result}\n"+
		"  work: {sh: 'test -e %s || exit 65; cat'}\n", fixed))
	c.start("a", "in", "work", "out")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	finish := func(job api.Job, err error) {
		c.must(err)
		_, err = c.first.Wait(ctx, job.ID)
		c.must(err)
	}
	awaitLettersOf := func(want ...string) {
		t.Helper()
		for got := []string(nil); !slices.Equal(got, want); slices.Sort(got) {
			if wait.Sleep(ctx, 10*time.Millisecond) != nil {
				t.Fatalf("the dead letters are of the jobs %q, want %q", got, want)
			}
			list, _ := c.first.deadLetters.List(ctx, api.Pick{})
			got = nil
			for _, l := range list.Letters {
				got = append(got, l.Header[jobs.HeaderJob])
			}
		}
	}
	for _, id := range []string{"replaced", "retried", "untouched"} {
		finish(c.first.Submit(ctx, api.Submit{Pipeline: "p", ID: id, Doc: []byte("1")}))
	}
	finish(c.first.Retry(ctx, "retried"))
	awaitLettersOf("replaced", "retried", "retried", "untouched")

	c.must(os.WriteFile(fixed, nil, 0o600))
	// Another document under the same ID does not settle the one that has failed.
	finish(c.first.Submit(ctx, api.Submit{Pipeline: "p", ID: "replaced", Doc: []byte("2"), Replace: true}))
	finish(c.first.Retry(ctx, "retried"))
	awaitLettersOf("replaced", "untouched")
}
