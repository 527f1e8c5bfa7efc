package runner

import (
	"weir/internal/responsecache"
	"weir/stream"
)

// callsOf returns the counts of a program or an endpoint since its handler was made. Other handlers have none.
func callsOf(h stream.Handler) answer.Calls {
	if counter, ok := h.(interface{ Calls() answer.Calls }); ok {
		return counter.Calls()
	}
	return answer.Calls{}
}

// Calls returns the sum over all handlers that the relay has had.
func (r *relay) Calls() answer.Calls {
	r.mu.Lock()
	defer r.mu.Unlock()
	sum := r.endedCalls
	for _, l := range r.legs {
		sum = sum.Plus(callsOf(l.Handler))
	}
	return sum
}
