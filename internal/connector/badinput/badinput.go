// Package badinput stores, counts and logs the malformed items of input, such as lines, rows or files, that an unbounded
// tap skips, so that one bad item does not stop a stream. A bounded tap fails with exit code 65 (EX_DATAERR) instead,
// because its input can be corrected and read again.
//
// A skipped item becomes a dead letter of the tap, wherever dead letters are stored. It never was a record, so it can be
// inspected and dropped, but not replayed.
package badinput

import (
	"context"
	"fmt"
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
	// MaxDataBytes limits how much of an item is stored. It is the largest value of the key "record-max".
	MaxDataBytes = 64 << 20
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

// A Store durably stores a skipped item as a dead letter. data is valid only during the call.
type Store func(ctx context.Context, reason error, data []byte) error

type contextKey struct{}

// NewContext returns a context for the stream.Reader that reads a tap's partition. Items that this reader passes to
// Report are passed on to store, counted in c and logged to log. store is nil if there is no place for dead letters.
func (c *Counter) NewContext(ctx context.Context, log *slog.Logger, store Store) context.Context {
	return context.WithValue(ctx, contextKey{}, Store(func(ctx context.Context, reason error, data []byte) error {
		if store != nil {
			if err := store(ctx, reason, data); err != nil {
				return err
			}
		}
		switch inMinute := c.add(reason.Error(), time.Now()); {
		case inMinute <= maxLoggedPerMinute:
			log.Warn("a tap skipped an invalid item", "err", reason, "dead_letter", store != nil)
		case inMinute == maxLoggedPerMinute+1:
			log.Warn("a tap is skipping many invalid items: logging is suspended for a minute, but weir status counts them")
		}
		return nil
	}))
}

// Report stores, counts and logs an item that a reader is about to skip. ctx is the context passed to the reader's Next
// method. reason should state where the item is, what is wrong with it, and how to fix it. data is the item, or nil for
// something that cannot be read, such as the rest of a corrupt file.
//
// If Report fails, Next must return the error and no position, so that the item is read again. Otherwise it should return
// the position after the item, so that a restart does not encounter the item again. It should return stream.ErrGap with
// it, which uses up a sequence number without producing a record. Record IDs derive from sequence numbers, so later
// records get the same IDs as if the item had been valid.
func Report(ctx context.Context, reason error, data []byte) error {
	report, ok := ctx.Value(contextKey{}).(Store)
	if !ok {
		return nil
	}
	if len(data) > MaxDataBytes {
		data, reason = data[:MaxDataBytes], fmt.Errorf("%w (only its first %d MiB are stored)", reason, MaxDataBytes>>20)
	}
	return report(ctx, reason, data)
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
