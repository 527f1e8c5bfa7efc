package calls

import (
	"sync"
	"sync/atomic"

	"weir/stream"
)

// maxSetRecords limits the size of a RecordSet, and equals the number of records that one sender retains.
const maxSetRecords = 4096

// RecordSet remembers records that have failed together, so that each can be retried alone. A full set is cleared. The
// zero value is ready to use, and safe for concurrent use.
type RecordSet struct {
	hasAny atomic.Bool // lets Contains skip the lock until the first failure

	mu  sync.Mutex
	ids map[stream.ID]bool
}

// Add puts a record into the set.
func (s *RecordSet) Add(id stream.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil || len(s.ids) == maxSetRecords {
		s.ids = make(map[stream.ID]bool)
	}
	s.ids[id] = true
	s.hasAny.Store(true)
}

// Contains reports whether a record is in the set.
func (s *RecordSet) Contains(id stream.ID) bool {
	if !s.hasAny.Load() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ids[id]
}
