package read

import (
	"sync"

	"weir/stream"
)

// Replaced returns how many files of a partition were read again from the start because their content had changed.
// Unlike the tap's Input method, it reports on every byte range of a split file. See connector.TapCapabilities.
func (s *inputStats) Replaced(partition string) int {
	return s.updateCounts(partition, func(*stream.Input) {}).Replaced
}

// inputStats collects, for the status, what a tap has done with the files of each partition. It is safe for concurrent
// use.
type inputStats struct {
	mu         sync.Mutex                  // protects the fields below
	inputs     map[string]stream.Input     // counts of new, resumed and replaced files, by partition
	unreadable map[string]map[string]error // why a file cannot be read, by partition and path
}

// updateCounts applies change to the counts of a partition, and returns the result.
func (s *inputStats) updateCounts(partition string, change func(*stream.Input)) (in stream.Input) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inputs == nil {
		s.inputs = make(map[string]stream.Input)
	}
	in = s.inputs[partition]
	change(&in)
	s.inputs[partition] = in
	return in
}
