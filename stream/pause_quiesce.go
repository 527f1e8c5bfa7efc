package stream

// After a pipeline is paused, some records are still in flight. To wait until they are finished, a caller polls
// Outlet.Quiesce, Inlet.Quiesce, SinkHandler.RecordsUnstored and Source.InFlight until they return 0.

// Quiesce returns the number of the outlet's unacked records. It does not wait for them, so the caller polls it. It may
// also ask the downstream [BufferedSink]s, which collect records before they store them, to flush.
//
// Normally only a tap's outlet starts that request, and each later role forwards it after its last record. If every role
// started one, the sink would store many small objects. A lossy edge needs its own request, because no tap waits for the
// acks of its records.
func (o *Outlet) Quiesce() (records int) {
	for _, e := range o.Stats() {
		if !e.Lossy || e.Links > 0 { // the records of a lossy edge without links have nowhere to go, so do not wait for them
			records += int(e.Inflight)
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forEachLinkAwaitingFlush(func(s *Sender) {
		if o.sources.running > 0 || s.edge.lossy != nil { // only a tap's outlet has running sources
			s.requestFlush()
		}
	})
	return records
}

// Quiesce returns the number of records that are in handlers. If the role is a paused [BufferedSink] and has none,
// Quiesce asks it to store its buffer. After StopIntake, the request also goes to the sinks downstream.
func (in *Inlet) Quiesce() (records int) {
	in.mu.Lock()
	records, paused := in.pool.BusyRecords, in.pause.isOn
	in.mu.Unlock()
	switch {
	case records > 0:
	case in.halt.intakeStopped.Load():
		in.handleFlush(flushForAcks)
	case paused:
		in.FlushBuffer()
	}
	return records
}

// RecordsUnstored returns the number of records that a [BufferedSink] has received but not stored. That includes those
// which it is storing or retrying right now.
func (h *SinkHandler) RecordsUnstored() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer == nil {
		return 0
	}
	return int(h.stats.Records - h.durableTotals.records)
}

// Pause stops or resumes reading. Records that have already been read are still delivered.
func (s *Source) Pause(on bool) { s.gate.SetClosed(on) }

// InFlight returns the number of records from the oldest unacked one to the newest one read. If the source is not
// paused, it adds one for the record that may be read at any moment.
func (s *Source) InFlight() (records int) {
	// s.gate blocks the reading goroutine during a pause, and counts the records that it has let through.
	if !s.gate.Closed.Load() {
		records = 1
	}
	passed := uint64(s.gate.PassCount.Load())
	s.mu.Lock()
	defer s.mu.Unlock()
	// cfg.Next is the source's first sequence number, and window.Low that of its oldest unacked record. A record may
	// have passed the pause gate without being in the window yet.
	return records + int(max(s.cfg.Next+passed, s.window.Next)-s.window.Low)
}
