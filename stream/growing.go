package stream

import "fmt"

// GrowingTap may be implemented by a shared Tap that can get more partitions while it is read. Its Partitions is then called again every
// few seconds, and may name up to [GrowingPartitionsMax].
type GrowingTap interface {
	// Grows reports whether partitions that come later are to be read.
	Grows() bool
	// Beside is told the positions of the other partitions before one is opened without a position. They show whether it came later.
	Beside(Position)
}

// GrowingPartitionsMax is the most partitions of a [GrowingTap]: a quarter of those that a cluster remembers.
const GrowingPartitionsMax = 1024

// AckedReader may be implemented by a Reader. Acked is told the position up to which all records are acked, at most every few
// milliseconds and not after Close. It must not block.
type AckedReader interface {
	Acked(Position)
}

// ErrGap is an [ErrGone] for a number that never had a record, or has none any more. It does not count as read.
var ErrGap = fmt.Errorf("the input has a gap: %w", ErrGone)
