// Package write implements the sinks that write text: to a single file, to a series of rotating files, to files that
// each line selects, and to an io.Writer. It also rebuilds such an output in a hidden directory (Output).
//
// A file sink's Write appends the body of each record and a newline, and calls fsync. When it returns nil, the records
// are acked. A file whose name ends in .gz or .zst is compressed, with one gzip member or zstd frame per Write.
//
// A record that is delivered twice appears in a file only once, even after kill -9 or a power failure. To achieve that,
// a journal next to the file stores the sink's dedup set (stream.Seen), by which redelivered records are recognized. A
// pipe or a terminal has no journal. A partitioned sink, which chooses a file for each line or encodes lines as CSV or
// Parquet, gives the same guarantee. It stores the dedup set in a manifest, one file that commits the writes to all of
// its output files together.
//
// The package never retries. No goroutine outlives the call of Write that started it. The only background activity is
// the timer of a rotating sink, which Close stops.
package write

import (
	"context"

	"weir/internal/connector/store"
	"weir/stream"
)

// Sizes of a sink's write buffer.
const (
	// WriteBatchBytes is how much text is collected for one write(2). It is twice the size of a tap's largest block, and
	// large enough to make the cost of the system call negligible.
	WriteBatchBytes = 1 << 20
	// MaxRetainedBufferBytes is the largest buffer that is reused for the next Write. Records of ordinary size can grow
	// a buffer this far.
	MaxRetainedBufferBytes = 4 * WriteBatchBytes
)

// Discard returns a sink that drops every record.
func Discard() stream.Sink { return discardSink{} }

// discardSink embeds NoDedup because it stores no dedup set.
type discardSink struct{ store.NoDedup }

func (discardSink) Write(context.Context, []stream.Record, stream.Seen) error { return nil }

// ConsumesFileRefs implements fileref.Consumer.
func (discardSink) ConsumesFileRefs() bool { return true }

// TakesBuffers implements docbuffer.Consumer.
func (discardSink) TakesBuffers() bool { return true }

func (discardSink) Close() error { return nil }

var newline = []byte{'\n'}
