// Package badinput counts and logs the malformed items of input, such as lines, rows or files, that an unbounded tap
// skips, so that one bad item does not stop a stream. A bounded tap fails with exit code 65 (EX_DATAERR) instead,
// because its input can be corrected and read again.
//
// A skipped item is not a dead letter: it never became a record, so there is nothing to replay.
package badinput

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

const (
	// maxLoggedPerMinute limits how many skipped items of a partition are logged. All of them are counted.
	maxLoggedPerMinute = 100
	// maxReasonBytes limits the length of the reason that is shown in the status.
	maxReasonBytes = 1 << 10
)

// Counter counts the items that were skipped in one partition. The zero value is ready to use. It is safe for
// concurrent use.
type Counter struct {
	mu                sync.Mutex
	total             uint64
	lastReason        string
	minuteStartedAt   time.Time // start of the current minute, for rate-limiting the log
	skippedThisMinute int
}

type contextKey struct{}

// NewContext returns a context for the stream.Reader that reads a tap's partition. Items that this reader passes to
// Report are counted in c and logged to log.
func (c *Counter) NewContext(ctx context.Context, log *slog.Logger) context.Context {
	return context.WithValue(ctx, contextKey{}, func(reason error) {
		switch inMinute := c.add(reason.Error(), time.Now()); {
		case inMinute <= maxLoggedPerMinute:
			log.Warn("a tap skipped an invalid item", "err", reason)
		case inMinute == maxLoggedPerMinute+1:
			log.Warn("a tap is skipping many invalid items: logging is suspended for a minute, but weir status counts them")
		}
	})
}

// Report counts and logs an item that a reader skips. ctx is the context passed to the reader's Next method. reason
// should state where the item is, what is wrong with it, and how to fix it.
//
// Next should then return the position after the item, so that a restart does not encounter the item again. It should
// return stream.ErrGap with it, which uses up a sequence number without producing a record. Record IDs derive from
// sequence numbers, so later records get the same IDs as if the item had been valid.
func Report(ctx context.Context, reason error) {
	if report, ok := ctx.Value(contextKey{}).(func(error)); ok {
		report(reason)
	}
}

// Stats returns how many items have been skipped, and the reason for the last one.
func (c *Counter) Stats() (n uint64, lastReason string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.total, c.lastReason
}

// add counts an item, and returns the number of items in the current minute.
func (c *Counter) add(reason string, now time.Time) (inMinute int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.minuteStartedAt) >= time.Minute {
		c.minuteStartedAt = now
		c.skippedThisMinute = 0
	}
	c.total++
	c.skippedThisMinute++
	c.lastReason = strings.ToValidUTF8(reason[:min(len(reason), maxReasonBytes)], "?")
	return c.skippedThisMinute
}
