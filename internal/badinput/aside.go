// Package badinput accounts for the items that an endless tap skips, so that one bad item does not stop a stream. A tap that ends fails
// with exit code 65 instead, since its input can be corrected and read again.
//
// Such an item is no dead letter: it cannot be made into a record, so there is nothing to replay.
package badinput

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

const (
	// loggedMax is how many items of a partition the log names in a minute. All are counted.
	loggedMax = 100
	// reasonBytesMax is the most of a reason that goes into the status.
	reasonBytesMax = 1 << 10
)

// Counter counts the items that were set aside in one partition. Its zero value is ready, and it is safe for concurrent use.
type Counter struct {
	mu     sync.Mutex
	items  uint64
	last   string
	since  time.Time // the start of the minute that recent counts
	recent int
}

type key struct{}

// NewContext returns the context for a reader whose items t counts and log names.
func (t *Counter) NewContext(ctx context.Context, log *slog.Logger) context.Context {
	return context.WithValue(ctx, key{}, func(why error) {
		switch recent := t.add(why.Error(), time.Now()); {
		case recent <= loggedMax:
			log.Warn("a tap sets an item aside, and continues", "err", why)
		case recent == loggedMax+1:
			log.Warn("a tap sets many items aside: for a minute, only weir status counts them")
		}
	})
}

// Report counts and logs an item that a reader skips. ctx is that of Reader.Next. why says where the item is, what is wrong, and the remedy.
//
// Next should then return stream.ErrGap with the position after the item. So later records keep their IDs, and a restart does not
// meet the item again.
func Report(ctx context.Context, why error) {
	if set, ok := ctx.Value(key{}).(func(error)); ok {
		set(why)
	}
}

// Stats returns how many items were set aside, and the reason of the last one.
func (t *Counter) Stats() (n uint64, last string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.items, t.last
}

// add counts an item, and returns how many there were in this minute.
func (t *Counter) add(why string, now time.Time) (recent int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.since) >= time.Minute {
		t.since = now
		t.recent = 0
	}
	t.items++
	t.recent++
	t.last = strings.ToValidUTF8(why[:min(len(why), reasonBytesMax)], "?")
	return t.recent
}
