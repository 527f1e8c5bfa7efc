package stream

import "fmt"

// GrowingTap may be implemented by a [SharedTap], whose partitions all nodes see, if it can gain partitions while it is
// being read. Its Partitions method is then called again every few seconds, and may return up to [GrowingPartitionsMax]
// names.
type GrowingTap interface {
	// Grows reports whether partitions that appear later should be read.
	Grows() bool
	// Beside tells the tap the stored position of one of its partitions. Before a partition without a stored position is
	// opened, Beside is called once for each other partition. From their positions, the tap can tell whether the new
	// partition appeared after reading began.
	Beside(Position)
}

// GrowingPartitionsMax is the maximum number of partitions of a [GrowingTap]. It is a quarter of the number that a
// cluster can track.
const GrowingPartitionsMax = 1024

// AckedReader may be implemented by a Reader, which reads one partition of a tap, to learn of acks. Acked is called with
// the position up to which all records are acked, at most every few milliseconds and never after Close. It must not
// block.
type AckedReader interface {
	Acked(Position)
}

// ErrGap is returned by a Reader to skip a sequence number that never had a record, or no longer has one. It wraps
// [ErrGone], the general error for skipping a record without renumbering the later ones. A gap does not count as a
// record read.
var ErrGap = fmt.Errorf("the input has a gap: %w", ErrGone)
