package connector

import (
	"context"
	"errors"

	"weir/stream"
)

// TapCapabilities is what an open tap can do beyond [stream.Tap]. A tap gets an ability by having the method of the field's name, or the
// methods of the field's interface. Every ability is optional, and its field is zero if the tap lacks it. A tap with none reads a fixed
// set of its node's own partitions, and can read them again from any position.
type TapCapabilities struct {
	// Shared says that all nodes of the role see the same partitions, so the leader assigns each to one of them.
	Shared bool
	// ReadsOnce says that the tap cannot read a record again: it is a [stream.ReplayableTap] that answers false. It makes no claims,
	// and the log keeps no positions for it.
	ReadsOnce bool
	// Awaited says that a client waits for the ack of each record, so a sink that buffers stores it at once.
	Awaited bool
	// BlockMax is the most bytes of a block that the tap cuts, if that may exceed record-max.
	BlockMax int

	Keeper   stream.PartitionKeeper // Its partitions may differ at each start, so those of the log take their place.
	Growing  stream.GrowingTap      // It may get more partitions while it is read.
	Comparer stream.Comparer        // It can tell that an input was replaced, without being opened twice.
	Rereads  stream.RereadTap       // A finished partition may get more input.
	Lags     stream.LagTap          // It knows how far behind it is.
	Heir     PositionMigrator       // It continues what its role has read under another name. The tap has a method that returns it.

	// Conform tells a shared tap, before it names its partitions, which ones the log has for its role, and whether a release before 0.4.0
	// serves that role too.
	Conform func(logged []string, older bool)
	// Deleted returns those partitions of a growing tap whose input its server has deleted. A server that is away has deleted none.
	Deleted func(ctx context.Context, partitions []string) []string
	// Waits returns why the tap waits for its server, or "" if it does not.
	Waits func() string
	// Idle returns why the tap has no input, such as a missing file, or "". Unlike Waits, that may be normal, so the pipeline counts as running.
	Idle func() string
	// Inherit is given the ledgers of all partitions before a generation of one begins. It returns that one's ledger with what the others
	// have read of its input, or nil if that adds nothing.
	Inherit func(partition string, ledgers map[string][]byte) []byte
	// Unreadable returns how many files of a partition the tap has skipped because it cannot open them, and describes the first.
	Unreadable func(partition string) (n int, first string)
	// OpenBytes returns how much text the tap has left to the next run, since its line or event has not ended.
	OpenBytes func() int64
	// Replaced returns how many files of a partition the tap has read from their start again, since their content has changed.
	Replaced func(partition string) int
}

// TapCapabilitiesOf returns the abilities of a tap. A nil tap has none.
func TapCapabilitiesOf(tap stream.Tap) TapCapabilities {
	var can TapCapabilities
	if t, ok := tap.(stream.SharedTap); ok {
		can.Shared = t.Shared()
	}
	if t, ok := tap.(stream.ReplayableTap); ok {
		can.ReadsOnce = !t.Replayable()
	}
	if t, ok := tap.(interface{ Awaited() bool }); ok {
		can.Awaited = t.Awaited()
	}
	if t, ok := tap.(interface{ BlockMax() int }); ok {
		can.BlockMax = t.BlockMax()
	}
	can.Keeper, _ = tap.(stream.PartitionKeeper)
	can.Growing, _ = tap.(stream.GrowingTap)
	can.Comparer, _ = tap.(stream.Comparer)
	can.Rereads, _ = tap.(stream.RereadTap)
	can.Lags, _ = tap.(stream.LagTap)
	if t, ok := tap.(interface{ Conform([]string, bool) }); ok && can.Shared {
		can.Conform = t.Conform
	}
	if t, ok := tap.(interface {
		Deleted(context.Context, []string) []string
	}); ok && can.Growing != nil {
		can.Deleted = t.Deleted
	}
	if t, ok := tap.(interface{ Heir() PositionMigrator }); ok {
		can.Heir = t.Heir()
	}
	if t, ok := tap.(interface{ Waits() string }); ok {
		can.Waits = t.Waits
	}
	if t, ok := tap.(interface{ Idle() string }); ok {
		can.Idle = t.Idle
	}
	if t, ok := tap.(interface {
		Inherit(string, map[string][]byte) []byte
	}); ok {
		can.Inherit = t.Inherit
	}
	if t, ok := tap.(interface{ Unreadable(string) (int, string) }); ok {
		can.Unreadable = t.Unreadable
	}
	if t, ok := tap.(interface{ OpenBytes() int64 }); ok {
		can.OpenBytes = t.OpenBytes
	}
	if t, ok := tap.(interface{ Replaced(string) int }); ok {
		can.Replaced = t.Replaced
	}
	return can
}

// ReaderCapabilities is what a reader can do beyond [stream.Reader]. A field is nil if the reader lacks its methods.
type ReaderCapabilities struct {
	Acks   stream.AckedReader  // It is told up to which position all records are acked.
	Ledger stream.LedgerReader // It knows what it has read, which the next generation leaves out.
	Files  FileCounter         // It counts files for status.
	Browse func()              // It is told, before the first Next, that no record will be acked, so it must not wait for that.
	// Interim is called with each checkpoint. It returns nil, or a ledger with acked input only, which the log then keeps.
	Interim func() []byte
}

// FileCounter may be implemented by the reader of a [stream.RereadTap].
type FileCounter interface {
	// CountedFiles is called after Close. It returns the files that the reader has counted, and that one which resumes at a position counts again.
	CountedFiles(at stream.Position) stream.Input
}

// ReaderCapabilitiesOf returns the abilities of a reader.
func ReaderCapabilitiesOf(r stream.Reader) ReaderCapabilities {
	var can ReaderCapabilities
	can.Acks, _ = r.(stream.AckedReader)
	can.Ledger, _ = r.(stream.LedgerReader)
	can.Files, _ = r.(FileCounter)
	if b, ok := r.(interface{ Browse() }); ok {
		can.Browse = b.Browse
	}
	if i, ok := r.(interface{ Interim() []byte }); ok {
		can.Interim = i.Interim
	}
	return can
}

// A RoutineReset is a [stream.ErrReset] that asks for a new generation as part of a tap's normal work. Its text is the reason.
type RoutineReset string

func (e RoutineReset) Error() string { return string(e) }

func (RoutineReset) Unwrap() error { return stream.ErrReset }

// Routine says that nobody has to be warned.
func (RoutineReset) Routine() bool { return true }

// IsRoutineReset reports whether a [stream.ErrReset] is part of a tap's normal work, and no sign of a changed input. The error of a
// [stream.RereadTap] says so by having the method Routine.
func IsRoutineReset(err error) bool {
	return errors.As(err, new(interface{ Routine() bool }))
}
