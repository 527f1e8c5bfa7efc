package stream

// Head returns the ID that the source's next record will have, and the Seq below which all are acked. blocked says that it has records
// without an ack while its outlet waits for credit or memory.
func (s *Source) Head() (next ID, acked uint64, blocked bool) {
	waits := s.cfg.Outlet.meter.waits()
	s.mu.Lock()
	defer s.mu.Unlock()
	next = ID{Source: s.cfg.ID, Gen: s.cfg.Gen, Seq: s.roots.next}
	return next, s.roots.low, waits && !s.ended && s.roots.low < s.roots.next
}

// Awaited returns the ID of the root whose turn it is, for each generation that is ahead of its low-water mark. Only an inlet that
// keeps an order knows any.
func (in *Inlet) Awaited() (roots []ID) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.gather == nil {
		return nil
	}
	for id, q := range in.gather.sources {
		if q.next > in.gather.marks.next(id) {
			roots = append(roots, ID{Source: id.source, Gen: id.gen, Seq: q.next})
		}
	}
	return roots
}

// waits reports whether an emitter waits.
func (m *meter) waits() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.waiting > 0
}
