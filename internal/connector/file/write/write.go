// Package write holds the sinks that write text: a file, a series of files, a directory with a file for each record, and an io.Writer.
//
//	[]Record ──Write──> body \n body \n … ──> fsync ──> nil: the records are acked
//
// A file named .gz or .zst is compressed, each Write by itself. A record that comes twice is in a file once, also after kill -9 or a
// power cut, since a journal beside the file keeps what the sink has seen. A pipe or a terminal has no journal.
// A sink that names or encodes each line (parts.go) promises the same by a manifest.
//
// The package never retries. A Write waits for the goroutines that it starts, and the timer of a series ends with Close.
package write

import (
	"bytes"
	"context"

	"weir/internal/connector/store"
	"weir/stream"
)

// Sizes of a sink's buffer, in bytes.
const (
	// WriteBatchBytes is what is gathered for one write(2): two of a tap's largest blocks, so
	// that the cost of the call does not show.
	WriteBatchBytes = 1 << 20
	// MaxRetainedBufferBytes is the largest buffer that is kept for the next Write: ordinary records
	// grow it to this.
	MaxRetainedBufferBytes = 4 * WriteBatchBytes
)

// AppendText appends a record as text: its body and a newline. A whole file that ends with a newline gets no second one,
// and a record with HeaderNoNewline gets none.
func AppendText(b []byte, r *stream.Record) []byte {
	b = append(b, r.Body...)
	if r.IsFile() && (len(r.Body) == 0 || bytes.HasSuffix(r.Body, newline)) || r.Header != nil && r.Header[HeaderNoNewline] != "" {
		return b
	}
	return append(b, '\n')
}

// Discard is a sink that forgets each record.
func Discard() stream.Sink { return discard{} }

type discard struct{ store.NoDedup }

func (discard) Write(context.Context, []stream.Record, stream.Seen) error { return nil }

func (discard) Close() error { return nil }

// HeaderNoNewline marks a record behind which a file and a Writer put no newline: the end of an output that has none, or a piece of one
// that is not lines.
const HeaderNoNewline = "weir-unended"

// NoNewlineHeader returns the header of such a record.
func NoNewlineHeader() map[string]string { return map[string]string{HeaderNoNewline: "1"} }

var newline = []byte{'\n'}
