package batch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/worker/callee"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// rateLimitedTarget echoes lines, except in the calls that it rejects with a request to retry later.
type rateLimitedTarget struct {
	Target
	rejects       func(call int) bool
	calls, served int
}

func (*rateLimitedTarget) Run(context.Context) error { return nil }

func (f *rateLimitedTarget) SendBatch(ctx, _ context.Context, _ int, lines []stream.Record, results callee.Buffers, countCalls func()) {
	countCalls()
	f.calls++
	for i, l := range results {
		if f.rejects(f.calls) {
			l.Err = stream.Retry(time.Second, errors.New("too many requests"))
			continue
		}
		l.Err = l.Emit(ctx, lines[i].Out)
		f.served++
	}
}

func runBatcher(t *testing.T, h *Handler) {
	var group sync.WaitGroup
	group.Go(func() { _ = h.Run(t.Context()) })
	t.Cleanup(group.Wait)
}

func TestRecordOfManyBatchesOutlastsARateLimit(t *testing.T) {
	block := strings.Repeat("{}\n", 39) + "{}"
	everyThird := func(call int) bool { return call%3 == 0 }
	for name, c := range map[string]struct {
		rejects  func(call int) bool
		document *workerconfig.Document
		want     string
		served   int
		waits    bool
	}{
		"lines":            {everyThird, nil, fmt.Sprintf("%q", block), 40, true},
		"documents":        {everyThird, new(workerconfig.Document), strings.Repeat(`"{}"`, 40), 40, true},
		"an outage":        {func(call int) bool { return call > 1 }, nil, "failed", 2, true},
		"nothing is begun": {func(int) bool { return true }, nil, "failed", 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			target := &rateLimitedTarget{rejects: c.rejects}
			h := newBatchingHandler(&callee.Role{Program: proc.Program{MaxOutput: 1 << 10, Attempts: 3}}, target, workerconfig.Batch{Lines: 2, Wait: time.Millisecond}, 1)
			h.document = docmerge.NewSplitter(c.document, "", false)
			runBatcher(t, h)
			began := time.Now()
			got := handleConcurrently(t, h, workertest.Records(block))[0]
			took := time.Since(began)
			synctest.Wait()
			if got != c.want || target.served != c.served || (took >= time.Second) != c.waits || took >= time.Minute {
				t.Errorf("%s: %s after %v, with %d lines served", name, got, took, target.served)
			}
		})
	}
}
