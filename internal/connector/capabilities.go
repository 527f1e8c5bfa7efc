package connector

import (
	"context"
	"errors"

	"weir/stream"
)

// TapCapabilities collects the optional methods of an open tap, beyond those of [stream.Tap], so that callers need no
// type assertions of their own.
//
// A tap has a capability if it has a method with the name of the field, or implements the field's interface. Otherwise
// the field is zero. A tap without any capabilities reads a fixed set of partitions that are local to its node, and can
// read them again from any position.
type TapCapabilities struct {
	// Shared means that all nodes of the role see the same partitions, so the leader assigns each partition to one
	// node.
	Shared bool
	// ReadsOnce means that the tap cannot read a record again: it is a [stream.ReplayableTap] that reports false. Such
	// a tap claims no partitions, and the Raft log stores no positions for it.
	ReadsOnce bool
	// Awaited means that a client is waiting for the ack of each record, so a buffering sink should flush immediately.
	Awaited bool
	// BlockMax is the maximum size of the tap's blocks in bytes. It is set only if a block may exceed "record-max", the
	// pipeline's limit on the size of a record.
	BlockMax int

	// Keeper is set if the tap can keep the partitions that the Raft log already has, as far as they remain valid. A tap
	// needs that if it divides its input according to the input's current state, and so might choose other partitions at
	// each start.
	Keeper stream.PartitionKeeper
	// Growing is set if new partitions may appear while the tap is being read.
	Growing stream.GrowingTap
	// Comparer is set if the tap can check, while it opens a partition, whether the input was replaced since an earlier
	// read. For other taps, the caller opens the partition one extra time to make that check itself.
	Comparer stream.Comparer
	// Rereads lets the tap read a finished partition again, skipping what its read history covers. It is set if such a
	// partition may receive more input.
	Rereads stream.RereadTap
	// Lags is set if the tap can report its lag.
	Lags stream.LagTap
	// Migrator is the tap's position migrator. When an edit of the pipeline renames the tap's partitions, it carries over what
	// was read under the old names. The tap supplies it through a method named Migrator.
	Migrator PositionMigrator

	// Conform makes a tap with Shared divide its input into the same partitions as the other nodes of its role. It is called
	// before the tap lists its partitions. storedPartitions are those that the Raft log has for the role.
	Conform func(storedPartitions []string)
	// Deleted returns those partitions of a growing tap whose input was deleted on the server. It returns none if the
	// server is unreachable.
	Deleted func(ctx context.Context, partitions []string) []string
	// Waits returns the reason why the tap is blocked waiting for its server, or "" if it is not.
	Waits func() string
	// Idle returns why the tap has no input, such as a missing file, or "". Unlike the condition that Waits reports,
	// this may be normal, so the pipeline still counts as running.
	Idle func() string
	// Inherit merges read histories, so that input which has moved between partitions is not read twice. It is called before
	// a generation of a partition starts, with the histories of all partitions. It returns that partition's history,
	// extended by what the other partitions have read of its input, or nil if they add nothing.
	Inherit func(partition string, histories map[string][]byte) []byte
	// Unreadable returns how many files of a partition the tap has skipped because it cannot open them, and describes
	// the first.
	Unreadable func(partition string) (n int, first string)
	// OpenBytes returns how many bytes at the end of the input belong to a line or a multi-line log event that is not
	// complete yet. The tap leaves them for the next run.
	OpenBytes func() int64
	// Replaced returns how many files of a partition the tap has read again from the start, because their content
	// changed.
	Replaced func(partition string) int
	// GuardRestarts is set for a tap that restarts a program. It is called before Open, with a function that the tap must
	// consult before each restart.
	GuardRestarts func(harm func() RepeatHarm)
	// DescribeTables returns the columns of the tap's table, or of the Parquet files among its first maxFiles files. It reads
	// no rows, and may be called on any node that sees the input.
	DescribeTables func(ctx context.Context, maxFiles int) ([]InputTable, error)
}

// TapCapabilitiesOf returns the capabilities of a tap. A nil tap has none.
func TapCapabilitiesOf(tap stream.Tap) TapCapabilities {
	var caps TapCapabilities
	if t, ok := tap.(stream.SharedTap); ok {
		caps.Shared = t.Shared()
	}
	if t, ok := tap.(stream.ReplayableTap); ok {
		caps.ReadsOnce = !t.Replayable()
	}
	if t, ok := tap.(interface{ Awaited() bool }); ok {
		caps.Awaited = t.Awaited()
	}
	if t, ok := tap.(interface{ BlockMax() int }); ok {
		caps.BlockMax = t.BlockMax()
	}
	caps.Keeper, _ = tap.(stream.PartitionKeeper)
	caps.Growing, _ = tap.(stream.GrowingTap)
	caps.Comparer, _ = tap.(stream.Comparer)
	caps.Rereads, _ = tap.(stream.RereadTap)
	caps.Lags, _ = tap.(stream.LagTap)
	if t, ok := tap.(interface{ Conform([]string) }); ok && caps.Shared {
		caps.Conform = t.Conform
	}
	if t, ok := tap.(interface {
		Deleted(context.Context, []string) []string
	}); ok && caps.Growing != nil {
		caps.Deleted = t.Deleted
	}
	if t, ok := tap.(interface{ Migrator() PositionMigrator }); ok {
		caps.Migrator = t.Migrator()
	}
	if t, ok := tap.(interface{ Waits() string }); ok {
		caps.Waits = t.Waits
	}
	if t, ok := tap.(interface{ Idle() string }); ok {
		caps.Idle = t.Idle
	}
	if t, ok := tap.(interface {
		Inherit(string, map[string][]byte) []byte
	}); ok {
		caps.Inherit = t.Inherit
	}
	if t, ok := tap.(interface{ Unreadable(string) (int, string) }); ok {
		caps.Unreadable = t.Unreadable
	}
	if t, ok := tap.(interface{ OpenBytes() int64 }); ok {
		caps.OpenBytes = t.OpenBytes
	}
	if t, ok := tap.(interface{ Replaced(string) int }); ok {
		caps.Replaced = t.Replaced
	}
	if t, ok := tap.(interface{ GuardRestarts(func() RepeatHarm) }); ok {
		caps.GuardRestarts = t.GuardRestarts
	}
	if t, ok := tap.(interface {
		DescribeTables(context.Context, int) ([]InputTable, error)
	}); ok {
		caps.DescribeTables = t.DescribeTables
	}
	return caps
}

// ReaderCapabilities collects the optional methods of a reader, beyond those of [stream.Reader]. A field is nil if the
// reader lacks the corresponding methods.
type ReaderCapabilities struct {
	// Acks is notified of the position up to which all records are acked.
	Acks stream.AckedReader
	// HistoryReader supplies the reader's read history: a description of what it has read, which the next generation skips.
	HistoryReader stream.HistoryReader
	// Files counts the files that were read, for the pipeline's status.
	Files FileCounter
	// RereadFiles returns the replaced files that the reader is going to read from their start.
	RereadFiles func() []string
	// Browse switches the reader to preview mode, in which it must not wait for acks. It is called before the first Next if
	// no record will ever be acked, as in a dry run.
	Browse func()
	// Interim returns a snapshot of the read history that covers only acked input, or nil. It is called at each checkpoint,
	// and the snapshot is stored in the Raft log.
	Interim func() []byte
	// ExpediteInterim makes the next Interim return the changes that the reader would otherwise delay to save traffic.
	ExpediteInterim func()
	// Damage lets the reader put off damaged files.
	Damage DamageDeferrer
}

// A DamageDeferrer is the reader of a [stream.RereadTap] that can read its other files before it fails at a damaged one.
type DamageDeferrer interface {
	// DeferDamagedFiles, called before the first Next, lets the reader end early instead of failing.
	DeferDamagedFiles()
	// HasLeftFiles reports whether a reader that has ended needs another generation.
	HasLeftFiles() bool
}

// FileCounter may be implemented by the reader of a [stream.RereadTap].
type FileCounter interface {
	// CountedFiles is called after Close. A reader counts the files that it reads, for the pipeline's status. If a new reader
	// resumes at pos, it will count some of those files again. CountedFiles returns the counts for just these files, so
	// that the caller can avoid counting them twice.
	CountedFiles(pos stream.Position) stream.Input
}

// ReaderCapabilitiesOf returns the capabilities of a reader.
func ReaderCapabilitiesOf(r stream.Reader) ReaderCapabilities {
	var caps ReaderCapabilities
	caps.Acks, _ = r.(stream.AckedReader)
	caps.HistoryReader, _ = r.(stream.HistoryReader)
	caps.Files, _ = r.(FileCounter)
	caps.Damage, _ = r.(DamageDeferrer)
	if f, ok := r.(interface{ RereadFiles() []string }); ok {
		caps.RereadFiles = f.RereadFiles
	}
	if b, ok := r.(interface{ Browse() }); ok {
		caps.Browse = b.Browse
	}
	if i, ok := r.(interface{ Interim() []byte }); ok {
		caps.Interim = i.Interim
	}
	if e, ok := r.(interface{ ExpediteInterim() }); ok {
		caps.ExpediteInterim = e.ExpediteInterim
	}
	return caps
}

// A RoutineReset is an error with which a tap requests a new generation as part of its normal operation. It wraps
// [stream.ErrReset], which otherwise means that the input has changed. Its text is the reason.
type RoutineReset string

func (e RoutineReset) Error() string { return string(e) }

func (RoutineReset) Unwrap() error { return stream.ErrReset }

// Routine marks the error as one that needs no warning.
func (RoutineReset) Routine() bool { return true }

// IsRoutineReset reports whether a [stream.ErrReset] is part of a tap's normal operation, rather than a sign that the
// input changed. It accepts a [RoutineReset], and any other error of a [stream.RereadTap] that has a method named
// Routine.
func IsRoutineReset(err error) bool {
	return errors.As(err, new(interface{ Routine() bool }))
}
