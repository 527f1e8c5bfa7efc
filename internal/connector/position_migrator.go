package connector

import (
	"context"

	"weir/stream"
)

// PartitionProgress is what the Raft log stores about one partition of a role.
type PartitionProgress struct {
	// Partition is the name that the partition had in the tap that read it.
	Partition string
	// Ledger is the partition's read history: a description of what earlier generations have read.
	Ledger []byte
	// Position is the progress of the current generation. It is empty if Ledger covers everything that was read.
	Position stream.Position
	// Acked means that the records before Position are acked. Otherwise no record is acked yet, and Position is only the
	// end of the generation's first record.
	Acked bool
}

// A Relation says how a stored partition relates to the tap as it is configured now.
type Relation int

const (
	// RelationUnrelated means that the partition belongs to a different sort of input.
	RelationUnrelated Relation = iota
	// RelationCurrent means that the tap continues the partition as it is.
	RelationCurrent
	// RelationPrevious means that the role read the partition under a different path or pattern, or with different
	// settings.
	RelationPrevious
)

// A PositionMigrator lets a tap continue where its role left off after the pipeline file was edited. Such an edit, for
// example to a glob pattern, can change the names of the partitions, so their stored positions would otherwise be lost.
// The runner migrates in three steps:
//
//  1. It calls Classify for each stored partition. Those with RelationPrevious are the previous partitions.
//  2. It ends the generation of each previous partition. Either it reads the generation to its end with the tap from
//     ResumePrevious, or it takes only what is acked from AckedHistory.
//  3. It starts the tap's current partitions with the read histories from MergeHistories.
//
// In all methods, dir is the directory of the pipeline file, or "".
type PositionMigrator interface {
	// Classify returns how r relates to the tap. It does no I/O.
	Classify(r PartitionProgress) Relation
	// ResumePrevious returns a tap that reads the rest of a previous generation, producing the same records as before,
	// and then ends. That tap accepts the partition name and the positions of r. The result is nil if no such tap can
	// be built.
	ResumePrevious(ctx context.Context, dir string, r PartitionProgress) stream.Tap
	// AckedHistory returns the read history of a previous partition, extended by everything that is acked.
	AckedHistory(ctx context.Context, r PartitionProgress) ([]byte, error)
	// MergeHistories returns the read history of target, in the form that the tap uses. The history is extended by whatever
	// the partitions in later have read of the same input. later is ordered from oldest to newest.
	MergeHistories(ctx context.Context, dir string, target PartitionProgress, later []PartitionProgress) ([]byte, error)
}
