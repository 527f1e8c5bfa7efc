package admission

import (
	"time"

	"weir/stream/internal/batching"
)

// Quota is the Rule that caps the number of a role's calls.
type Quota struct {
	Remaining func() int64 // how many more records may be passed to the handler; nil if unlimited
}

// Allowance counts the records that are already in a handler against the limit, because each may still need a call.
func (q *Quota) Allowance(s State) int {
	if q.Remaining == nil || s.IsHalted {
		return Unlimited
	}
	left := q.Remaining() - int64(s.BusyRecords)
	if left > 0 && s.IsSink {
		return Unlimited
	}
	return int(min(max(left, 0), batching.MaxRecords))
}

// OnCallStart does nothing.
func (*Quota) OnCallStart(*Call, State, time.Time) {}
