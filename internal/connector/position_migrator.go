package connector

import (
	"context"

	"weir/stream"
)

// PartitionProgress is what the Raft log stores about one partition of a role.
type PartitionProgress struct {
	// Partition is the name that the partition had in the tap that read it.
	Partition string
	// ReadHistory describes what earlier generations have read.
	ReadHistory []byte
	// Position is the progress of the current generation. It is empty if ReadHistory covers everything that was read.
	Position stream.Position
	// Acked means that the records before Position are acked. If it is false, no record is acked yet, but Position may still
	// be set: a tap stores the end of a generation's first record before sending it, to detect later that the input was
	// replaced.
	Acked bool
}

// A Relation says how a stored partition relates to the tap as it is configured now.
type Relation int

const (
	// RelationUnrelated means that the partition cannot overlap with the tap's input, as with a local file and an S3 object.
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
//  2. It brings the unfinished generation of each previous partition to an end, which yields a final read history. It
//     either reads the rest of the generation, with the tap from ResumePrevious, or stops at what is already acked, with
//     AckedHistory.
//  3. It combines those histories with MergeHistories, and starts the tap's current partitions with the result.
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
	// MergeHistories returns the read history with which the tap starts target, one of its current partitions. later lists the
	// previous partitions that were read after target was last read, oldest first. The result is target's own history plus
	// whatever they have read of the same input, in the format that the tap uses.
	MergeHistories(ctx context.Context, dir string, target PartitionProgress, later []PartitionProgress) ([]byte, error)
}
