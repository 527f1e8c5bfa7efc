package takeover

import (
	"context"
	"time"
)

// Slots says how many records a handler can work on at a time. While its role has other nodes, the inlet gives it only
// those, and what a short time of work needs. The rest stays in the inlet's queue, where any node can take it over.
type Slots struct {
	Calls       int // concurrent calls; 0 if only the program knows how many records it works on
	BatchLines  int // lines of a full call; 0 unless the role has the key batch
	Processes   int // that make those calls; set only together with BatchLines, and 0 for an endpoint
	UnusedLines int // lines by which the calls in progress fall short of BatchLines

	IsAsync bool // Calls is unknown, but a process that has read its input is known to start further records

	// HasCache is set if a record may need no call, because its response is stored. CacheTime is then how long a record that
	// does need one waits for the cache, before and after its call.
	HasCache  bool
	CacheTime time.Duration
}

// SlotReporter is implemented by a handler in which records can wait for a call.
type SlotReporter interface {
	// CallSlots is called with the inlet's lock held, and must not block.
	CallSlots() Slots
}

// SlotsOf returns the slots of a handler, or the zero value if it reports none.
func SlotsOf(handler any) Slots {
	if reporter, ok := handler.(SlotReporter); ok {
		return reporter.CallSlots()
	}
	return Slots{}
}

// HasQueued reports whether the inlet has records for the handler whose context is ctx, and withholds them only until it has
// free slots.
func HasQueued(ctx context.Context) bool {
	p, ok := ctx.Value(permitKey{}).(*Permit)
	return ok && p.HasQueued()
}
