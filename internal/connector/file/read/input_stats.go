package read

import (
	"sync"
	"sync/atomic"

	"weir/stream"
)

// Replaced returns how many files of a partition were read again from the start because their content had changed. It is
// one of the optional methods of a tap, which connector.TapCapabilities lists. A file with only new lines, such as a
// rotated log, does not count.
//
// The tap's method Input reports a similar count, but not for every partition. A large file may be split into byte ranges
// that are separate partitions, and only Replaced works for those.
func (s *inputStats) Replaced(partition string) int {
	s.isGuarded.Store(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inputs[partition].Replaced - s.newInputs[partition]
}

// countNewInput exempts one replaced file from the result of Replaced.
func (s *inputStats) countNewInput(partition string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.newInputs == nil {
		s.newInputs = make(map[string]int)
	}
	s.newInputs[partition]++
}

// inputStats collects, for the status, what a tap has done with the files of each partition. It is safe for concurrent
// use.
type inputStats struct {
	// isGuarded is set once Replaced has been called. Only then is it worth scanning a replaced file for earlier lines.
	isGuarded atomic.Bool

	mu         sync.Mutex                  // protects the fields below
	inputs     map[string]stream.Input     // counts of new, resumed and replaced files, by partition
	newInputs  map[string]int              // replaced files that repeat no lines, by partition
	unreadable map[string]map[string]error // why a file cannot be read, by partition and path; other files of this package maintain it
}

// updateCounts applies change to the counts of a partition, and returns the result.
func (s *inputStats) updateCounts(partition string, change func(*stream.Input)) (counts stream.Input) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inputs == nil {
		s.inputs = make(map[string]stream.Input)
	}
	counts = s.inputs[partition]
	change(&counts)
	s.inputs[partition] = counts
	return counts
}
