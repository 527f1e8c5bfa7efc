package stream

import (
	"bytes"

	"github.com/zeebo/xxh3"

	"weir/internal/record/docbuffer"
	"weir/internal/record/document"
	"weir/internal/record/tableslice"
	"weir/internal/responsecache"
	"weir/stream/wire"
	"weir/topology"
)

// ID identifies a record, and is comparable. IDs are deterministic: every attempt in which a handler produces the same
// body from the same input yields the same ID. Sinks rely on this to drop duplicates.
type ID struct {
	Source uint64 // hash of the tap's pipeline, role and partition
	Gen    uint64 // generation: a random number that changes whenever Seq starts over
	Seq    uint64 // sequence number, from 0, of the source record that this record descends from
	// Path distinguishes the descendants of one source record. It is a hash of the input record's Path, the role, and the
	// record's index among the outputs for that input. Bit 0 marks the last of those outputs.
	Path uint64
	Sum  uint64 // xxh3 hash of the body; a different body makes a different record
}

// Out is a record as a tap or a handler produces it. Emit copies its slices.
type Out struct {
	Body, Key []byte
	Header    map[string]string // usually nil; at most 32 entries and 4 KiB
	Port      string            // "" for the default port
	// Buffers has the bytes and arrays to which Body refers. Only weir's own handlers and sinks get or set any, and all others get
	// arrays as JSON. An output may also refer to the buffers of its input without listing them. An emitter that keeps an
	// output must call Retained.
	Buffers *docbuffer.Set
}

// HeaderRecord is the header that gives the type of a record. The value RecordFile means that the body is an entire
// file, which must not be split into lines or have a newline appended. Any other record is text.
const (
	HeaderRecord = "weir-record"
	RecordFile   = "file"
)

// CheckSize returns an error if the key or the headers exceed their limits.
func (o *Out) CheckSize() error { return (&wire.Record{Key: o.Key, Header: o.Header}).Check() }

// IsFile reports whether the body is an entire file.
func (o *Out) IsFile() bool { return o.Header != nil && o.Header[HeaderRecord] == RecordFile }

// IsDocument reports whether the body has several lines that belong together, such as indented JSON or an HTML page.
func (o *Out) IsDocument() bool { return document.IsMarked(o.Body, o.Header) }

// IsIndivisible reports whether the body is a file, a document or a slice of a table, and so must not be split into lines.
func (o *Out) IsIndivisible() bool {
	return o.IsFile() || o.IsDocument() || tableslice.IsMarked(o.Body, o.Header)
}

// LineCount returns the number of lines in the body. A file or a document counts as one line, and so does each row of
// a slice.
func (o *Out) LineCount() uint64 {
	if o.Header == nil {
		return Lines(o.Body)
	}
	if slice, ok := tableslice.Of(o.Body, o.Header); ok {
		return uint64(slice.Rows)
	}
	if o.IsIndivisible() {
		return 1
	}
	return Lines(docbuffer.TextOf(o.Body, o.Header))
}

// Record is the input of a handler. It is read-only, and valid only until the handler returns. Clone anything that you
// retain.
type Record struct {
	ID      ID
	From    string // the upstream role
	Attempt int    // from 1; counts only handler failures, and not lost nodes or links
	Out
	// Parts is set in a merge. It holds the results of the fork's branches for one record, in the order of the fork's
	// edges. Out is empty in that case.
	Parts []Record
	// KeySlot is the slot of the record's key, from 1 to 256, and so is the same for all records with the same key. An ordered
	// role treats all records as having one key, so there it is always 1. It is 0 in a merge, or if the edge has no key.
	KeySlot int
	// Repeated reports that a handler may have received the record before, because an attempt failed or a node was lost
	// with it.
	Repeated bool
	// Overtakes reports that earlier records of the source have yet to arrive. It is set only for weir's own upsert sinks.
	Overtakes bool
	// Calls is a counter for this attempt at the record. weir's own handlers add their calls to a program or an endpoint to
	// it, so that repeated calls can be reported. It may be nil.
	Calls *responsecache.Attempt
}

// Defaults for handling records.
const (
	// RecordBytesMax is the default limit on the size of a record's body. It is small enough that a send window holds
	// several records.
	RecordBytesMax = 1 << 20
	// AttemptsDefault is the default number of attempts after which a failing record becomes a dead letter.
	AttemptsDefault = 3
)

// Lines returns the number of lines in a record's body. A block has no final newline.
func Lines(body []byte) uint64 { return uint64(bytes.Count(body, []byte{'\n'})) + 1 }

// SourceID returns the ID of the source that reads the given partition of a tap. When a pipeline is run again, the
// cluster knows the new run under a name with a suffix, such as "etl~2". topology.FirstPass returns the name without that
// suffix, so that records have the same IDs in every run.
func SourceID(pipeline, role, partition string) uint64 {
	return xxh3.HashString(topology.FirstPass(pipeline) + "\x00" + role + "\x00" + partition)
}

// HeaderPartial marks a record that may be merged incompletely. If one branch turns the record into a dead letter, the
// merge proceeds with the parts from the other branches. A merge that is configured to accept any subset of its branches
// does that for all records.
const HeaderPartial = "weir-job-partial"
