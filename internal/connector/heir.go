package connector

import (
	"context"

	"weir/stream"
)

// PartitionProgress is what the log has of one partition of a role.
type PartitionProgress struct {
	Partition string // It is named as the tap that read it named it.
	Ledger    []byte
	Position  stream.Position // It is empty if the ledger has all that was read.
	Acked     bool            // The records before Position are acked. Otherwise Position is the end of the first record.
}

// Relation says what a Reading is to a tap.
type Relation int

const (
	RelationUnrelated Relation = iota // It is of another sort of input.
	RelationCurrent                   // The tap continues it as it is.
	RelationPrevious                  // The role has read it under another path or pattern, or in another way.
)

// PositionMigrator lets a tap continue what its role has read before an edit. The runner first ends each former generation, by Resume or Settle.
// Then the tap's own partitions begin with the ledgers of Succeed. dir is the directory of the pipeline file, or "".
type PositionMigrator interface {
	// Classify does no I/O.
	Classify(r PartitionProgress) Relation
	// ResumePrevious returns a tap that reads the rest of a former generation with the same records as before, and then ends. It takes the
	// partition and the positions of r. Resume returns nil if there is no such tap.
	ResumePrevious(ctx context.Context, dir string, r PartitionProgress) stream.Tap
	// AckedHistory returns the ledger of a former reading with all that is acked.
	AckedHistory(ctx context.Context, r PartitionProgress) ([]byte, error)
	// MergeHistories returns the ledger of own with what the later readings have of its input, in the form that the tap reads. The newest of
	// these comes last.
	MergeHistories(ctx context.Context, dir string, own PartitionProgress, later []PartitionProgress) ([]byte, error)
}
