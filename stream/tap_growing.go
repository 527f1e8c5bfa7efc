package stream

import "fmt"

// GrowingTap may be implemented by a tap that can gain partitions while it is being read, such as that of a Kafka topic.
// The tap's Partitions method is then called again every few seconds, and may return up to [GrowingPartitionsMax] names.
// The tap must also be a [SharedTap], which means that all nodes see the same partitions.
type GrowingTap interface {
	// Grows reports whether partitions that appear later should be read.
	Grows() bool
	// Beside passes the tap the checkpoint of a sibling partition. Before a partition without a checkpoint is opened, Beside
	// is called once for each partition that has one. A tap that stores its initial number of partitions in each position,
	// for example, can thus tell whether the partition to be opened was added after reading began.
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
// [ErrGone], by which a Reader skips a record while the later ones keep their sequence numbers. A gap does not count as
// a record read.
var ErrGap = fmt.Errorf("the input has a gap: %w", ErrGone)
