package stream

import (
	"context"
	"errors"

	"weir/stream/internal/rolectx"
)

// Position is a position in a partition, like an offset in Kafka. It has at most 4 KiB, and only its tap interprets it.
type Position []byte

// Tap is the origin of records, such as a set of files or a Kafka topic. It may also implement [SharedTap],
// [ReplayableTap], [PartitionKeeper], [Comparer], [GrowingTap], [RereadTap], [LagTap], [WholeTap] and [SpoolTap]. The
// type TapCapabilities in internal/connector lists all optional methods that a node checks for.
type Tap interface {
	// Partitions returns the names of the parts of the input that are read independently. Names must be stable.
	Partitions(context.Context) ([]string, error)
	// Open starts reading a partition after the given position, or from the start if that is nil. Two errors are
	// special:
	//
	//   - ErrReset means that the input up to the position no longer exists. The caller then opens the partition from
	//     the start, as a new generation, whose records are numbered anew.
	//   - An error made by Retry means that the position is out of date: later records have already been read and acked.
	//     The caller waits, looks up the stored position again, and calls Open once more.
	Open(ctx context.Context, partition string, after Position) (Reader, error)
}

// Reader reads one partition. A single goroutine calls Next and Close. Done is called once for each record, in any
// order and from any goroutine.
type Reader interface {
	// Next returns the content of the next record, and the position after it. Both must stay valid until the next call of
	// Next. While it waits for input, Next should call [Starved], which counts that time as idle in statistics. An error
	// should say what could not be read. Some errors are special:
	//
	//   - io.EOF means that the partition is finished.
	//   - ErrReset means that the partition has started over, as with Tap.Open.
	//   - ErrGone, together with a position, tells the caller to skip the record that ends there. That record still uses up
	//     a sequence number.
	//   - An error with exit code 65 (bad input) fails the run once all earlier records are finished.
	Next(context.Context) (Out, Position, error)
	// Done reports that the record that ends at the position is acked end to end, or has become a dead letter. The error is
	// nil in both cases.
	Done(Position, error)
	Close() error
}

// ErrReset means that the previously read input of a partition no longer exists.
var ErrReset = errors.New("the input that was read before no longer exists")

// ErrGone means that a record is no longer needed, although an earlier reader may have read it. The records after it
// keep their sequence numbers, by which sinks recognize duplicates.
var ErrGone = errors.New("the record is no longer needed")

// SharedTap may be implemented by a Tap. Shared reports whether all nodes of the role see the same partitions. By
// default, each node has its own partitions.
type SharedTap interface {
	Shared() bool
}

// ReplayableTap may be implemented by a Tap. Replayable reports whether Open can reread the input from a position. A
// tap that cannot starts a new generation each time it starts. By default, a tap is replayable.
type ReplayableTap interface {
	Replayable() bool
}

// PartitionKeeper may be implemented by a Tap that would divide its input differently at each start, such as one that
// splits a file into ranges according to its size. Such a tap reuses its earlier partitions. Keep receives the partitions
// that the cluster has stored, and returns those that remain valid. They replace the result of Partitions.
type PartitionKeeper interface {
	Keep(known []string) []string
}

// Comparer may be implemented by a Tap that can tell, while it reopens a partition, whether the input has been replaced
// since an earlier read. For any other tap, the caller finds that out with an extra Open, at a position from that read.
type Comparer interface {
	// Again reopens a partition from the start, like Open. first is the position after the first record of an earlier
	// read. Again returns ErrReset if the partition no longer starts with that record.
	Again(ctx context.Context, partition string, first Position) (Reader, error)
}

// WholeTap is the output side of a whole-input role (mode: whole). Such a role has a sink that collects all input, and
// a tap that reads what a program makes of that input.
type WholeTap interface {
	Tap
	// End signals the end of input: the sink has received all of it.
	End()
	// Forget lets the tap delete the data before the given position. The caller promises not to open it at an earlier one.
	Forget(Position)
	// Kept reports whether the collected input is durable, that is, survives a restart of the node.
	Kept() bool
	// Waits describes the pending work. It returns how much input is waiting for the program, a phrase that tells the user when
	// the program will run next, and the reason for a pending retry, if any.
	Waits() (bytes int64, nextRun, retryReason string)
}

// WholeRuns is the phrase that WholeTap.Waits returns as nextRun while the program is running.
const WholeRuns = "runs now"

// RereadTap may be implemented by a Tap whose input can change after it was read. Each generation of a partition then
// reads only what earlier generations have not. Between generations, the cluster stores the
// partition's read history, in a format that only the tap interprets. A nil history means that nothing has been read. The
// tap must also accept a truncated history, because the cluster stores only the first bytes if it is short of space.
type RereadTap interface {
	// SkipHistory returns a tap that skips the input in the read history. Its readers are [HistoryReader]s.
	SkipHistory(history []byte) Tap
	// Unread reports whether a partition may have input that is not in the read history.
	Unread(ctx context.Context, partition string, history []byte) (bool, error)
	// ReadHistory returns the read history extended by what SkipHistory(history) has read up to the position at.
	ReadHistory(ctx context.Context, partition string, history []byte, at Position) ([]byte, error)
	// Input describes the input of a partition. It returns the zero value if the tap has no such partition.
	Input(partition string) Input
}

// HistoryReader is the Reader of a [RereadTap].
type HistoryReader interface {
	// ReadHistory returns the partition's read history, and is called after Close. If done is set, all records are acked, and the
	// history covers the entire input. Otherwise it reaches at most up to the position at, and may omit what the reader could
	// only find out with extra work. The same generation may later continue with such a partial history.
	ReadHistory(ctx context.Context, at Position, done bool) ([]byte, error)
}

// Input describes the files of a partition, and what this process has done with them.
type Input struct {
	Several bool // the partition may consist of several files, and some may be removed once they are read
	Watched bool // the partition is unbounded, and waits for more files

	Files    int // number of files at the last scan
	New      int // files that were read for the first time
	Resumed  int // files that were read from where an earlier read had stopped
	Replaced int // files that were read from the start again, because their content had changed
}

// SpoolTap is a WholeTap that accepts input after End, can run its program early, and stores a small piece of metadata
// next to its files. It may divide its input into periods of time, and run the program once for each. Its methods may
// be called from any goroutine.
type SpoolTap interface {
	WholeTap
	// Ending returns a function that calls End, unless the sink has received records since Ending was called. A caller first
	// calls Ending, then checks that no more input is on its way, and then calls the function. A record that arrives during
	// that check is thus not overlooked.
	Ending() func()
	// Late returns a channel that is signaled when the sink receives records after End. The tap then has more to read, and End
	// must be called again.
	Late() <-chan struct{}
	// Holds reports the unfinished work. hasOpenInput means that records have been collected for the next invocation of the
	// program. hasUnreadResults means that the input of an earlier invocation, or its result, has yet to be read.
	Holds() (hasOpenInput, hasUnreadResults bool)
	// Periodic reports whether the program runs once for the records of each period.
	Periodic() bool
	// Cut closes the current period immediately.
	Cut()
	// Note stores a few hundred bytes of metadata for as long as the input is retained. Noted returns the most recently
	// stored bytes, or nil if there are none.
	Note([]byte) error
	Noted() []byte
}

// Starved marks a Reader as idle, waiting for input, until the returned function is called. Without Starved, all time
// in Reader.Next counts as busy. ctx must be the context passed to Reader.Next.
func Starved(ctx context.Context) (done func()) {
	if source, ok := rolectx.Value[rolectx.Source](ctx); ok {
		return source.MarkIdle()
	}
	return func() {}
}

// AskFlush asks every downstream [BufferedSink] to store the records that a Reader has returned so far, because
// something is waiting for their acks. ctx must be the context passed to Reader.Next.
func AskFlush(ctx context.Context) {
	if source, ok := rolectx.Value[rolectx.Source](ctx); ok {
		source.RequestFlush()
	}
}
