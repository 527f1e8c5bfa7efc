package stream

import (
	"context"
	"errors"
)

// Position is a place in a partition, at most 4 KiB. Only its tap reads it.
type Position []byte

// Tap is where records come from. It may also implement [SharedTap], [ReplayableTap], [PartitionKeeper], [Comparer], [GrowingTap],
// [RereadTap], [LagTap], [WholeTap] and [SpoolTap]. The type Abilities in internal/connector lists all that a node asks of a tap.
type Tap interface {
	// Partitions names the parts that are read apart from each other. Names are stable.
	Partitions(context.Context) ([]string, error)
	// Open starts to read after a position; nil is the start. ErrReset says that what was read up to the position is no
	// longer there: the caller opens the partition from the start, as a new generation. A Retry says that the tap was read
	// beyond the position, and the records before are acked: the caller opens it again when it knows a newer one.
	Open(ctx context.Context, partition string, after Position) (Reader, error)
}

// Reader reads one partition. One goroutine calls Next and Close. Any goroutine calls Done, once for each record, in
// any order.
type Reader interface {
	// Next returns the next record and the position after it. Both are the caller's until the next call of Next.
	// io.EOF says that the partition is finished; ErrReset, that the partition has begun anew, as with Open. After an error
	// of exit code 65 the run fails when all records before it are done with. An error says what could not be read. ErrGone
	// comes with a position: nobody needs the record before it any more, and no other record gets its number. Next calls [Starved]
	// while its input has nothing.
	Next(context.Context) (Out, Position, error)
	// Done says that the record before a position is acked end to end, or is a dead letter.
	Done(Position, error)
	Close() error
}

// ErrReset says that what was read of a partition before is no longer there.
var ErrReset = errors.New("what was read before is not there any more")

// ErrGone says that nobody needs a record any more, though an earlier reader may have read it. The records after it keep their numbers, by
// which sinks know what comes again.
var ErrGone = errors.New("nobody needs the record any more")

// SharedTap may be implemented by a Tap. Shared reports whether all nodes of the role see the same partitions. Without
// it, the partitions are those of the node.
type SharedTap interface {
	Shared() bool
}

// ReplayableTap may be implemented by a Tap. Replayable reports whether Open reads again from a position. A tap that is
// not replayable begins a new generation at each start. Without it, a tap is replayable.
type ReplayableTap interface {
	Replayable() bool
}

// PartitionKeeper may be implemented by a Tap whose partitions follow from what is there when it is asked. Keep is given
// the partitions that the cluster knows, and returns those that stand. They take the place of what Partitions names.
type PartitionKeeper interface {
	Keep(known []string) []string
}

// Comparer may be implemented by a Tap. Again opens a partition from the start, as Open does, but returns ErrReset where
// the first record is not the one that ends at the position first. For a tap without it, the caller opens the partition
// twice to compare.
type Comparer interface {
	Again(ctx context.Context, partition string, first Position) (Reader, error)
}

// WholeTap is the tap of a role that also has a sink. It reads what a program makes of the records that the sink got.
type WholeTap interface {
	Tap
	// End says that the sink has all input.
	End()
	// Forget says that nobody opens a position before this one any more.
	Forget(Position)
	// Kept reports whether the next start of the node still has the input.
	Kept() bool
	// Waits returns how much input waits for the program, when the program runs, and why something is tried again.
	Waits() (bytes int64, when, fault string)
}

// WholeRuns is when the program of a WholeTap runs, while it does.
const WholeRuns = "runs now"

// RereadTap may be implemented by a Tap whose input may change after it was read. Each generation of a partition then reads what the
// earlier ones have not. Between them the cluster keeps a ledger, which only the tap reads; nil says that nothing was read. If the
// cluster lacks room, it keeps the first bytes of a ledger only.
type RereadTap interface {
	// Beyond returns a tap that leaves out what a ledger has. Its readers are [LedgerReader]s.
	Beyond(ledger []byte) Tap
	// Unread reports whether a partition may have input that a ledger lacks.
	Unread(ctx context.Context, partition string, ledger []byte) (bool, error)
	// Ledger returns a ledger with what Beyond(ledger) has read up to a position.
	Ledger(ctx context.Context, partition string, ledger []byte, at Position) ([]byte, error)
	// Input describes the input of a partition; zero: the tap has none of that name.
	Input(partition string) Input
}

// LedgerReader is the Reader of a [RereadTap].
type LedgerReader interface {
	// Ledger is called after Close. If done, all records are acked, and the ledger has all input. Else it has what the reader knows
	// at no cost of the input before at, and the same generation may go on with it.
	Ledger(ctx context.Context, at Position, done bool) ([]byte, error)
}

// Input describes the files of a partition, and what this process has done with them.
type Input struct {
	Several bool // there may be several files, and some may go when they are read
	Watched bool // the partition has no end: it waits for more files

	Files    int // at the last look
	New      int // files that were read for the first time
	Resumed  int // files that were read from where an earlier reading had ended
	Replaced int // files that were read from their start, since they had another content before
}

// SpoolTap is a WholeTap that takes input after its end, can end a period early, and keeps a note beside its files. Any goroutine may
// call its methods.
type SpoolTap interface {
	WholeTap
	// Ending returns a function that does what End does, unless the sink has got records in between.
	Ending() func()
	// Late receives when the sink has got records after the end. The tap has more to read then, and needs another end.
	Late() <-chan struct{}
	// Holds reports whether the input that is being gathered has records, and whether an earlier input or its result is yet to be read.
	Holds() (open, cut bool)
	// Periodic reports whether the program runs over the records of each period.
	Periodic() bool
	// Cut ends the present period now.
	Cut()
	// Note keeps a few hundred bytes for as long as the input, and Noted returns the last ones; nil: there are none.
	Note([]byte) error
	Noted() []byte
}
