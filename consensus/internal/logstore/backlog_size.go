package logstore

import (
	"time"

	"weir/consensus/state"
	"weir/internal/base/gctune"
)

const (
	// LargeBacklogBytes is the size above which backlogs are stored in a separate file. Above it, the transfer of a State also
	// counts as slow, and is protected from having to be repeated. For example, the log is not compacted past it meanwhile.
	LargeBacklogBytes = 1 << 20
	// hugeBacklogBytes is the size above which backlogs make up most of the heap.
	hugeBacklogBytes = 64 << 20
	// slowDiskBytesPerSec is the write throughput assumed for a slow disk.
	slowDiskBytesPerSec = 8 << 20
)

// HasLargeBacklog reports whether the queues of waiting jobs in s exceed LargeBacklogBytes.
func HasLargeBacklog(s *state.State) bool { return s.BacklogBytes() > LargeBacklogBytes }

// LimitHeapForBacklog makes the garbage collector run more often if the backlogs, whose size is given, are huge. By
// default, Go lets the heap grow to twice its live data, which would double the memory that the backlogs cost.
func LimitHeapForBacklog(bytes int64) {
	if bytes > hugeBacklogBytes {
		gctune.LimitHeapGrowth()
	}
}

// StoreTime estimates how long a slow disk takes to write the backlogs of s.
func StoreTime(s *state.State) time.Duration {
	return time.Duration(s.BacklogBytes()/slowDiskBytesPerSec) * time.Second
}
