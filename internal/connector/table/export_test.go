package table

import (
	"time"

	"weir/internal/connector/store"
	"weir/stream"
)

const MinFailureStreak = minFailureStreak

type embedsWriter interface{ writer() *Writer }

func (w *Writer) writer() *Writer { return w }

// EndStall lets a sink retry its deferred records immediately.
func EndStall(s stream.Sink) { s.(embedsWriter).writer().deferredUntil = time.Time{} }

// ExhaustRetryBudget makes a new sink behave as if it had already waited for its table as long as it may.
func ExhaustRetryBudget(s stream.Sink) {
	s.(embedsWriter).writer().retryBudget.Since = time.Now().Add(-store.InitialRetryTimeout)
}
