package batch

import (
	"context"
	"time"

	"weir/internal/base/wait"
	"weir/internal/worker/pool"
	"weir/stream"
)

// maxLineRetries is how many times in a row the lines of a record are resent without progress. That takes 25 s, unless
// the program or endpoint requests other delays. The record then goes back to its sender, which may find a better node.
const maxLineRetries = 8

// maxLineRetryDelay is the longest delay that a record waits out here instead of at its sender. Most rate limits are
// per minute.
const maxLineRetryDelay = 2 * time.Minute

// lineRetrier resends individual lines of one record. A Handler splits each record into lines, and sends them in
// batches to its target, a program or an HTTP endpoint. The lineRetrier waits for the results, and requeues the lines that
// the target asks to retry later, as with HTTP 429. It does so only once some line of the record has finished.
//
// Nacking the record instead would restart it from its first line. A record that needs more batches than a rate limit
// allows in a row would then never complete.
type lineRetrier struct {
	*Handler
	// madeProgress is set once a line has succeeded or failed permanently.
	madeProgress bool
}

// awaitWithRetries blocks until every line has its result. Lines that it resends are replaced in the slice.
func (lr *lineRetrier) awaitWithRetries(ctx context.Context, lines []*batchLine) error {
	backoff := wait.Backoff{Min: pool.MinBackoff, Max: pool.MaxBackoff}
	pending, retries := lines, 0
	for {
		if err := awaitLines(ctx, pending); err != nil {
			return err
		}
		needsRetry, delay := false, time.Duration(0)
		for _, l := range pending {
			requestedDelay, retry := stream.RetryAfter(l.Err)
			needsRetry = needsRetry || retry && !pool.WasNotSent(l.Err)
			delay = max(delay, requestedDelay)
			if l.Err == nil || lr.IsPermanentFailure(ctx, l.Err, l.record.Attempt) {
				lr.madeProgress = true
				retries = 0
				backoff.Reset()
			}
		}
		if !needsRetry || !lr.madeProgress || retries == maxLineRetries || delay > maxLineRetryDelay {
			return nil
		}
		retries++
		if err := stream.Sleep(ctx, max(delay, backoff.Next())); err != nil {
			return err
		}
		pending = replaceLines(ctx, lines, func(l *batchLine) bool {
			_, retry := stream.RetryAfter(l.Err)
			return retry
		})
		if err := stream.Pace(ctx, len(pending)); err != nil { // wait for the role's rate limit
			return err
		}
		lr.queue.add(pending)
	}
}

// replaceLines replaces each selected line with a new copy, and returns the copies. The old lines cannot be reused,
// because a process may still be reading them.
func replaceLines(ctx context.Context, lines []*batchLine, isSelected func(*batchLine) bool) (fresh []*batchLine) {
	for i, old := range lines {
		if !isSelected(old) {
			continue
		}
		l := newBatchLine(ctx, old.record)
		l.number, l.blockLine = old.number, old.blockLine
		l.journal = old.journal
		l.sent = old.sent
		lines[i] = l
		fresh = append(fresh, l)
	}
	return fresh
}
