package runner

import (
	"weir/internal/responsecache"
	"weir/stream"
)

// callStats returns, for status reports, how many calls a handler has made to its program or endpoint since it was
// created. The stats are zero for a handler that makes no such calls.
func callStats(h stream.Handler) responsecache.Calls {
	if counter, ok := h.(interface{ Calls() responsecache.Calls }); ok {
		return counter.Calls()
	}
	return responsecache.Calls{}
}

// Calls returns the call stats summed over the current handler and all the handlers that it has replaced. A
// swappableHandler lets `weir apply` replace a role's program while the role keeps running.
func (sw *swappableHandler) Calls() responsecache.Calls {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	// pastCalls covers the replaced handlers that have exited. versions holds the current handler, and the replaced ones
	// that are still finishing their records.
	sum := sw.pastCalls
	for _, v := range sw.versions {
		sum = sum.Plus(callStats(v.Handler))
	}
	return sum
}
