package check

// Len is the number of events.
//
// Deprecated: Count the events of [History.All].
func (h *History) Len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.count
}
