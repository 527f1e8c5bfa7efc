package sinkhandler

// LinesBuffered returns the number of lines that a [stream.BufferedSink] has accepted, and has not stored yet.
func (h *Handler) LinesBuffered() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer == nil {
		return 0
	}
	return h.stats.Lines - h.durableTotals.lines
}
