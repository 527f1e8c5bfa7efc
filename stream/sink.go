package stream

import (
	"context"
	"time"
)

// Sink is the final destination of records, such as a file or a database. Its methods are called by one goroutine at a
// time. A Sink may also implement [FileSink] and [BufferedSink].
//
// So that duplicates can be dropped after a restart, a Sink stores the IDs of the records that it has written, its dedup
// set. Each Write passes it an encoded update to that set, a [Seen].
type Sink interface {
	// Load returns the stored dedup set of a source: the concatenated Seen.Bytes of all Writes, starting with the last
	// snapshot, which is a Seen with Whole set. It returns nil if there is none.
	Load(ctx context.Context, source uint64) ([]byte, error)
	// Write stores records of one source, together with seen. A nil error means that both will survive a power failure.
	// The function that has wrapped an error determines what happens:
	//
	//   - [Retry] means that the destination is unavailable, as with a full disk or an unreachable server. The same Write is
	//     retried until it succeeds, and the role takes no records in the meantime.
	//   - [Poison], [Defer] and [Doubt] mean that one of the records has failed. The caller finds out which by writing fewer
	//     records. Poison makes that record a dead letter. Defer retries it later, while the others proceed. Doubt is for an
	//     uncertain cause: it uses up one of the record's attempts, but never makes it a dead letter.
	//   - [FailedLines] and [PoisonLines] reject only some lines of a record.
	Write(ctx context.Context, records []Record, seen Seen) error
	Close() error
}

// FileSink may be implemented by a Sink that replaces existing content when a run of its pipeline starts. Path names
// the file or object that it writes. Each time the sink is started, Begin is called before its first Write. fresh is true
// only for the first such call for that Path in the run, which is the one that should replace the content.
type FileSink interface {
	Path() string
	Begin(ctx context.Context, fresh bool) error
}

// Seen is an update to a sink's dedup set, which holds the IDs of the records that the sink has written for one source
// (one partition of a tap). The sink stores it, so that it can still drop duplicates after a restart. Only weir
// interprets the bytes. A store that rejects duplicate IDs by itself, for example with a unique key, need not store it.
type Seen struct {
	Source uint64
	Bytes  []byte // valid only until Write returns
	Whole  bool   // Bytes is a snapshot that replaces all earlier updates, and not a delta
}

// BufferedSink may be implemented by a Sink that stores many Writes together, for example as one object in an object
// store. Its Write only buffers the records in memory, and they are acked when Flush has stored them. The entire buffer
// is flushed at a time that the sink chooses (it is then due), when it fills a quarter of the node's memory budget, and
// when an upstream role needs the acks in order to continue or to finish.
type BufferedSink interface {
	// Buffered returns the size of the data that is not stored yet, and when it is due. due is zero if everything is
	// stored.
	Buffered() (bytes int, due time.Time)
	// Flush stores everything that was written if all is set. Otherwise it stores only what the sink considers ready, and
	// may store nothing. It returns how many of the most recent Writes are not completely stored. After a Retry error it is
	// called again. Any other error stops the run.
	//
	// If Flush hangs, other nodes may store the same records and later ones before it returns. Flush must only add to the
	// store, because it could otherwise overwrite that newer data.
	Flush(ctx context.Context, all bool) (unstoredWrites int, err error)
}
