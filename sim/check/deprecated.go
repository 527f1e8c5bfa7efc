package check

// Len returns the number of events in the history.
//
// Deprecated: Count the events of [History.All].
func (h *History) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count
}
