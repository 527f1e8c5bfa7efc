package stream

// After a pipeline is paused, some records are still in flight. To wait until they are finished, a caller polls
// Outlet.Quiesce, Inlet.Quiesce, SinkHandler.RecordsUnstored and Source.InFlight until they return 0.

// Quiesce returns the number of the outlet's unacked records, and asks any downstream [BufferedSink], a sink that
// collects records before it stores them, to flush.
//
// The request is made only by a tap, or on a lossy edge, where no tap waits for the acks. Other roles just forward it
// after their last record, so that the sink does not store many small objects.
func (o *Outlet) Quiesce() (records int) {
	for _, e := range o.Stats() {
		if !e.Lossy || e.Links > 0 {
			records += int(e.Inflight)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forEachBufferedLink(func(s *Sender) {
		if o.sources.running > 0 || s.edge.lossy != nil {
			s.requestFlush()
		}
	})
	return records
}

// Quiesce returns the number of records that are in handlers. If the role is a paused [BufferedSink] and has none,
// Quiesce asks it to store its buffer.
func (in *Inlet) Quiesce() (records int) {
	in.mu.Lock()
	records, paused := in.pool.busyRecords, in.paused
	in.mu.Unlock()
	if paused && records == 0 && in.cfg.OnFlush != nil {
		in.cfg.OnFlush()
	}
	return records
}

// RecordsUnstored returns the number of records that a [BufferedSink] has received but not stored, for whatever reason.
func (h *SinkHandler) RecordsUnstored() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer == nil {
		return 0
	}
	return int(h.stats.Records - h.stored.records)
}

// InFlight returns the number of records from the oldest unacked one to the newest one read. If the source is not
// paused, it adds one for the record that may be read at any moment. Each record that is read passes through s.gate,
// which counts it, and which is closed during a pause.
func (s *Source) InFlight() (records int) {
	if !s.gate.closed.Load() {
		records = 1
	}
	passed := uint64(s.gate.passCount.Load())
	s.mu.Lock()
	defer s.mu.Unlock()
	// cfg.Next is the source's first sequence number, and window.low that of its oldest unacked record. A record may
	// have passed the pause gate without being in the window yet.
	return records + int(max(s.cfg.Next+passed, s.window.next)-s.window.low)
}
