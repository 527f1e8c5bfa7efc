package table

import (
	"time"

	"weir/internal/connector/store"
	"weir/stream"
)

const StreakMin = streakMin

type embedsWriter interface{ writer() *Writer }

func (t *Writer) writer() *Writer { return t }

// EndStall lets a sink try its deferred records again at once.
func EndStall(s stream.Sink) { s.(embedsWriter).writer().stalledUntil = time.Time{} }

// SpendPatience makes it seem that a new sink has waited for its table as long as it may.
func SpendPatience(s stream.Sink) {
	s.(embedsWriter).writer().patience.Since = time.Now().Add(-store.InitialRetryTimeout)
}
