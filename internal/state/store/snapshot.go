package store

// Snapshot is the committed content of a store at one moment. While it is open, the disk space of the keys that later
// commits replace is not reclaimed, and the DB cannot close.
type Snapshot struct {
	db   *DB
	view iterator
}

// Snapshot returns what Scan would see now. It copies nothing. The caller must close the snapshot.
func (l *Local) Snapshot() (s *Snapshot, err error) {
	err = l.withOpenDB(func(storeHeader) error {
		view, err := l.cloneView(nil, nil)
		if err == nil {
			l.db.activeCalls.Add(1)
			s = &Snapshot{l.db, view}
		}
		return err
	})
	return s, err
}

// Chunks yields the content as batches of about size bytes, for WriteStaging. A batch is valid only during the call.
func (s *Snapshot) Chunks(size int, yield func(*Batch) error) error {
	var b Batch
	for ok := s.view.First(); ok; ok = s.view.Next() {
		value, err := s.view.ValueAndErr()
		if err != nil {
			return s.db.disk.wrapError(err)
		}
		b.Set(s.view.Key()[keyspacePrefixBytes:], value)
		if b.Size() >= size {
			if err := yield(&b); err != nil {
				return err
			}
			b.Reset()
		}
	}
	if err := s.view.Error(); err != nil {
		return s.db.disk.wrapError(err)
	}
	return yield(&b)
}

// Close releases the snapshot.
func (s *Snapshot) Close() {
	_ = s.view.Close() // repeats only the error that Chunks has returned
	s.db.activeCalls.Done()
}
