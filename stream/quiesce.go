package stream

// How a caller waits for the end of what a pause has left in flight. It repeats these calls until they return 0.

// Quiesce returns how many records of the outlet are not acked, and asks buffering sinks for them. The request starts at sources and
// at lossy edges, and follows the last record, so that a sink does not store many small pieces.
func (o *Outlet) Quiesce() (records int) {
	for _, e := range o.Stats() {
		if !e.Lossy || e.Links > 0 {
			records += int(e.Inflight)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.eachBuffered(func(s *Sender) {
		if o.demand.running > 0 || s.e.lossy != nil {
			s.ask()
		}
	})
	return records
}

// Quiesce returns how many records the handlers have. A paused sink that has none is asked to store its buffer.
func (in *Inlet) Quiesce() (records int) {
	in.mu.Lock()
	records, paused := in.pool.busy, in.paused
	in.mu.Unlock()
	if paused && records == 0 && in.cfg.OnFlush != nil {
		in.cfg.OnFlush()
	}
	return records
}

// RecordsUnstored returns how many records a [BufferedSink] has got and not stored, whatever they wait for.
func (h *SinkHandler) RecordsUnstored() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer == nil {
		return 0
	}
	return int(h.stats.Records - h.stored.records)
}

// InFlight returns how many records there are from the oldest that is not acked. A source that is not paused counts one more, which it
// may read at any moment.
func (s *Source) InFlight() (records int) {
	if !s.gate.closed.Load() {
		records = 1
	}
	passed := uint64(s.gate.passed.Load())
	s.mu.Lock()
	defer s.mu.Unlock()
	return records + int(max(s.cfg.Next+passed, s.roots.next)-s.roots.low)
}
