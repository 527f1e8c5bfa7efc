package stream

import "fmt"

// GrowingTap may be implemented by a [SharedTap], whose partitions all nodes see, if it can gain partitions while it is
// being read. Its Partitions method is then called again every few seconds, and may return up to [GrowingPartitionsMax]
// names.
type GrowingTap interface {
	// Grows reports whether partitions that appear later should be read.
	Grows() bool
	// Beside tells the tap the stored position of a sibling partition. It is called for each other partition before a
	// partition without a position is opened. From these positions, the tap can tell whether that one appeared later.
	Beside(Position)
}

// GrowingPartitionsMax is the maximum number of partitions of a [GrowingTap]. It is a quarter of the number that a
// cluster can track.
const GrowingPartitionsMax = 1024

// AckedReader may be implemented by a Reader. Acked is called with the position up to which all records are acked, at
// most every few milliseconds and never after Close. It must not block.
type AckedReader interface {
	Acked(Position)
}

// ErrGap is an [ErrGone], with which a Reader skips a sequence number, for a number that never had a record or no longer
// has one. A gap does not count as a record read.
var ErrGap = fmt.Errorf("the input has a gap: %w", ErrGone)
