package worker

import (
	"context"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// lineRetriesMax is how often in a row the lines of a record are sent again without progress. That takes 25 s, unless the target names
// other pauses. Then the record goes back to its sender, which may find a better node.
const lineRetriesMax = 8

// linePauseMax is the longest pause that a record spends here, and not at its sender. Most rate limits count by the minute.
const linePauseMax = 2 * time.Minute

// lineWaiter waits for the lines of one record. Once one of them is finished, it queues again those that are told to come later. The
// whole record would begin anew each time, and never end if it has more batches than a rate limit allows in a row.
type lineWaiter struct {
	*batcher
	begun  bool // A line is finished.
	blamed bool // A line has failed for good when it came again. Others that fail alone need not wait so long for their verdict.
}

// await returns when each line has its result. It replaces the lines that it sends again.
func (w *lineWaiter) await(ctx context.Context, lines []*batchLine) error {
	backoff := wait.Backoff{Min: backoffMin, Max: backoffMax}
	open, retries := lines, 0
	for first := true; ; first = false {
		if err := awaitLines(ctx, open); err != nil {
			return err
		}
		later, pause := false, time.Duration(0)
		for _, l := range open {
			after, retry := stream.RetryAfter(l.err)
			later = later || retry
			if hurried := first && w.blamed && stream.IsDeferred(l.err); !hurried {
				pause = max(pause, after)
			}
			if l.err == nil || w.final(ctx, l.err, l.record.Attempt) {
				w.begun = true
				w.blamed = w.blamed || !first && l.err != nil
				retries = 0
				backoff.Reset()
			}
		}
		if !later || !w.begun || retries == lineRetriesMax || pause > linePauseMax {
			return nil
		}
		retries++
		if err := stream.Sleep(ctx, max(pause, backoff.Next())); err != nil {
			return err
		}
		open = w.renew(ctx, lines)
		if err := stream.Pace(ctx, len(open)); err != nil {
			return err
		}
		w.queue.add(open)
	}
}

// renew replaces the lines that are to come later, and returns the new ones. A process may still be looking at the old ones.
func (w *lineWaiter) renew(ctx context.Context, lines []*batchLine) (fresh []*batchLine) {
	for i, old := range lines {
		if _, retry := stream.RetryAfter(old.err); !retry {
			continue
		}
		l := newBatchLine(ctx, old.record)
		l.number = old.number
		l.parts = old.parts
		l.sent = old.sent
		if stream.IsDeferred(old.err) { // An endpoint blames a line only at its last attempt.
			l.record.Attempt = max(l.record.Attempt, w.attempts)
		}
		lines[i] = l
		fresh = append(fresh, l)
	}
	return fresh
}
