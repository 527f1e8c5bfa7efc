// Package brokermsg defines how a record represents a message from a broker such as Kafka. It holds the record headers
// and conversions that taps, steps and sinks share. It does no I/O.
package brokermsg

import (
	"bytes"
	"strings"

	"weir/internal/base/jsonl"
)

const (
	// HeaderValue gives the form of a message's value that was not a plain line: ValueNull, ValueMultiline or
	// ValueFinalNewline. It lets a sink reconstruct the original value.
	HeaderValue = "weir-value"
	// HeaderSingle marks a value that is logically one item although it contains newlines: a line with its final newline,
	// or one multi-line JSON document. If a program turns that value into several lines or documents, a sink writes each
	// of them as its own message.
	HeaderSingle = "weir-single"
	// HeaderFile holds the name of the file that a record came from. Taps set it only if a downstream jq filter uses it.
	HeaderFile = "weir-file"
	// HeaderMessages holds, for each line of a record, the offset, time, key and headers of the message that the line
	// came from. Taps set it only if a downstream jq filter uses it.
	HeaderMessages = "weir-messages"
)

// Records carry these headers only on their way to a window step, which aggregates unbounded input by event time. The
// step closes a window only when every partition and followed file has passed its end, so it must know their sources.
const (
	// HeaderFiles holds the version of the tap's list of followed files when the record was read. The window step waits for
	// every file on that list, and can tell from the version that its copy of the list is out of date.
	HeaderFiles = "weir-files"
	// HeaderSource holds the source ID and generation of the record from which a dedupe step made this one. The step's
	// outputs have new IDs, but the window step still has to know which partition they came from.
	HeaderSource = "weir-source"
	// HeaderWindow holds the start and the end of the window whose result rows are in the record.
	HeaderWindow = "weir-window"
)

// HeaderDeadLetterID is set on a replayed record, and holds the ID of its dead letter.
const HeaderDeadLetterID = "weir-dead-id"

// HeaderResponsePrefix, followed by the name of a role with remember, is the header that names the cached response from
// which a record was made. Its value is a responsecache.Entry.
const HeaderResponsePrefix = "weir-response-"

// HeaderJobStepPrefix, followed by a role name, is the header that records when and on which node a job's record passed
// through that role.
const HeaderJobStepPrefix = "weir-job-step-"

// IsOriginHeader reports whether a header only tells later steps where a record came from. Such a header is not part of
// the message.
func IsOriginHeader(name string) bool {
	return name == HeaderFile || name == HeaderFiles || name == HeaderSource || name == HeaderWindow || strings.HasPrefix(name, HeaderResponsePrefix)
}

// The values of HeaderValue.
const (
	ValueNull         = "null"  // The message is a tombstone, which deletes its key.
	ValueMultiline    = "lines" // The value contains newlines.
	ValueFinalNewline = "ended" // The value ended in a newline, which the record's body omits. It may contain others.
)

// IsTombstone reports whether a record is a tombstone.
func IsTombstone(body []byte, header map[string]string) bool {
	return len(body) == 0 && header[HeaderValue] == ValueNull
}

// FlattenDocuments returns a message value with each JSON document on a single line. A malformed document also becomes
// a single line, so that it fails as a unit and no fragment of it is mistaken for a document. Other text is unchanged.
func FlattenDocuments(value []byte) []byte {
	newline := []byte{'\n'}
	if bytes.IndexByte(value, '\n') < 0 {
		return value
	}
	docs, ok := jsonl.Values(value)
	// Invalid JSON counts as a malformed document if its first line leaves an object open, or is a lone [.
	if first, _, _ := bytes.Cut(jsonl.Trim(value), newline); !ok && jsonl.IsDocumentStart(first) && (first[0] == '{' || jsonl.IsBlank(first[1:])) {
		return bytes.ReplaceAll(value, newline, []byte{'\t'}) // Use tabs: spaces would make a string with a raw newline valid.
	} else if !ok {
		return value
	}
	for i := range docs {
		docs[i] = jsonl.ToSingleLine(docs[i])
	}
	return bytes.Join(docs, newline)
}
