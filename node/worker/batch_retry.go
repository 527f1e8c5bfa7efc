package worker

import (
	"context"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// maxLineRetries is how many times in a row the lines of a record are resent without progress. That takes 25 s, unless
// the target requests other delays. The record then goes back to its sender, which may find a better node.
const maxLineRetries = 8

// maxLineRetryDelay is the longest delay that a record waits out here instead of at its sender. Most rate limits are
// per minute.
const maxLineRetryDelay = 2 * time.Minute

// lineRetrier waits for the batched lines of one record, and requeues those that the target asks to retry later, as
// with HTTP 429. It does so only once some line of the record has finished.
//
// Nacking the record instead would restart it from its first line. A record that needs more batches than a rate limit
// allows in a row would then never complete.
type lineRetrier struct {
	*batchingHandler
	// madeProgress is set once a line has succeeded or failed permanently.
	madeProgress bool
	// sawFinalFailure is set once a resent line has failed permanently. Other lines that fail individually then skip
	// the requested delay before their first retry, so that they are classified sooner.
	sawFinalFailure bool
}

// awaitWithRetries blocks until every line has its result. Lines that it resends are replaced in the slice.
func (w *lineRetrier) awaitWithRetries(ctx context.Context, lines []*batchLine) error {
	backoff := wait.Backoff{Min: minBackoff, Max: maxBackoff}
	pending, retries := lines, 0
	for first := true; ; first = false {
		if err := awaitLines(ctx, pending); err != nil {
			return err
		}
		needsRetry, delay := false, time.Duration(0)
		for _, l := range pending {
			after, retry := stream.RetryAfter(l.err)
			needsRetry = needsRetry || retry
			if skipDelay := first && w.sawFinalFailure && stream.IsDeferred(l.err); !skipDelay {
				delay = max(delay, after)
			}
			if l.err == nil || w.isPermanentFailure(ctx, l.err, l.record.Attempt) {
				w.madeProgress = true
				w.sawFinalFailure = w.sawFinalFailure || !first && l.err != nil
				retries = 0
				backoff.Reset()
			}
		}
		if !needsRetry || !w.madeProgress || retries == maxLineRetries || delay > maxLineRetryDelay {
			return nil
		}
		retries++
		if err := stream.Sleep(ctx, max(delay, backoff.Next())); err != nil {
			return err
		}
		pending = w.replaceRetriable(ctx, lines)
		if err := stream.Pace(ctx, len(pending)); err != nil {
			return err
		}
		w.queue.add(pending)
	}
}

// replaceRetriable replaces each line that is to be retried with a new copy, and returns the copies. The old lines
// cannot be reused, because a process may still be reading them.
func (w *lineRetrier) replaceRetriable(ctx context.Context, lines []*batchLine) (fresh []*batchLine) {
	for i, old := range lines {
		if _, retry := stream.RetryAfter(old.err); !retry {
			continue
		}
		l := newBatchLine(ctx, old.record)
		l.number = old.number
		l.journal = old.journal
		l.sent = old.sent
		if stream.IsDeferred(old.err) { // an endpoint blames a line only on its last attempt
			l.record.Attempt = max(l.record.Attempt, w.attempts)
		}
		lines[i] = l
		fresh = append(fresh, l)
	}
	return fresh
}
