package batching

import (
	"time"

	"weir/internal/record/takeover"
)

const (
	// lookaheadTime is how much work a handler gets beyond its calls in progress, to bridge the gaps between them. Calls that
	// take twice as long get none: their gaps hardly count, and the wait for one would keep a record from an idle node.
	lookaheadTime = maxBulkLatency / 2
	// maxCacheLookahead limits what a slow response cache adds to lookaheadTime.
	maxCacheLookahead = time.Second
)

// Lookahead decides how many records a handler may hold if it reports its slots. It counts in rounds, a round being the
// records that fill all slots. Until a call has ended, the handler gets one round. Protected by Inlet.mu.
type Lookahead struct {
	// BlockLines is the number of lines of the latest record, in a role with batches. 0 means 1.
	BlockLines int
	callTime   time.Duration // smoothed; 0 before the first call
}

// CallRecords returns how many records fill one call.
func (l *Lookahead) CallRecords(s takeover.Slots) int {
	if s.BatchLines > 0 && l.BlockLines > 1 { // The next block must be there to fill the last batch of the previous one.
		return s.BatchLines/l.BlockLines + 2
	}
	return max(s.BatchLines, 1)
}

// RoundRecords returns how many records fill all slots, or 0 if that is unknown.
func (l *Lookahead) RoundRecords(s takeover.Slots) int { return s.Calls * l.CallRecords(s) }

// FreeRecords returns how many more records could start if the handler has busyRecords. The result may be negative.
func (l *Lookahead) FreeRecords(s takeover.Slots, busyRecords int) int {
	return l.RoundRecords(s) - s.UnusedLines/max(l.BlockLines, 1) - busyRecords
}

// IsFull reports whether a handler with busyRecords must get no more.
func (l *Lookahead) IsFull(s takeover.Slots, busyRecords int) bool {
	ahead, horizon := 0, lookaheadTime+min(s.CacheTime, maxCacheLookahead)
	if l.callTime > 0 && l.callTime < 2*horizon {
		ahead = l.RecordsIn(horizon+l.callTime-1, s)
	}
	return l.FreeRecords(s, busyRecords)+ahead <= 0
}

// RecordsIn returns the records of the complete rounds that fit into d, or 0 before the first call.
func (l *Lookahead) RecordsIn(d time.Duration, s takeover.Slots) int {
	if l.callTime == 0 {
		return 0
	}
	return int(d/l.callTime) * l.RoundRecords(s)
}

// RecordCall records how long a batch was in the handler, which had busyAtStart records with it. The rounds before its own
// are assumed to have taken equally long.
func (l *Lookahead) RecordCall(s takeover.Slots, took time.Duration, busyAtStart int) {
	round := l.RoundRecords(s)
	if round == 0 {
		return
	}
	sample := max(took/time.Duration((busyAtStart+round-1)/round), time.Microsecond)
	l.callTime = max(sample, l.callTime+(sample-l.callTime)/4) // adopt a slowdown immediately
}
