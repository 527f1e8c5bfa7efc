package stream

import (
	"time"

	"weir/stream/internal/batching"
)

// callQuota is the admissionRule that caps the number of a role's calls.
type callQuota struct {
	remaining func() int64 // how many more records may be passed to the handler; nil if unlimited
}

// allowance counts the records that are already in a handler against the limit, because each may still need a call.
func (q *callQuota) allowance(s intakeState) int {
	if q.remaining == nil || s.isHalted {
		return unlimitedRecords
	}
	left := q.remaining() - int64(s.busyRecords)
	if left > 0 && s.isSink {
		return unlimitedRecords
	}
	return int(min(max(left, 0), batching.MaxRecords))
}

func (*callQuota) onCallStart(*Batch, intakeState, time.Time) {}

// LimitCalls caps the number of calls that the role makes. remaining returns how many more records may get a call, and
// the inlet never lets its handlers have more records than that at a time. remaining is called with the inlet's lock
// held.
func (in *Inlet) LimitCalls(remaining func() int64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.quota.remaining = remaining
}
