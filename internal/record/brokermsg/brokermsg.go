// Package brokermsg defines how a record represents a message from a broker such as Kafka. It holds the record headers
// and conversions that taps, steps and sinks share. It does no I/O.
package brokermsg

import (
	"bytes"
	"strings"

	"weir/internal/base/jsonl"
	"weir/internal/record/document"
)

const (
	// HeaderValue is set if a message's value was not a single line without a newline. The header is ValueNull,
	// ValueMultiline or ValueFinalNewline, and lets a sink reconstruct the original value.
	HeaderValue = "weir-value"
	// HeaderSingle marks a value that contains newlines, but is still only one line with its final newline, or one JSON
	// document. A sink normally writes a value with newlines back as one message. But if a program has turned a marked value
	// into several lines or documents, the sink writes each of them as a message of its own.
	HeaderSingle = "weir-single"
	// HeaderFile holds the name of the file that a record came from. Taps set it only if a downstream jq filter uses it.
	HeaderFile = "weir-file"
	// HeaderMessages holds, for each line of a record, the offset, time, key and headers of the message that the line
	// came from. Taps set it only if a downstream jq filter uses it.
	HeaderMessages = "weir-messages"
)

// Records carry these headers only on their way to a windowed step, which aggregates unbounded input by event time. That
// step may close a window only when every partition, and every log file that a tap follows, has advanced past the
// window's end. The headers tell the step where each record came from.
const (
	// HeaderFiles is set by a tap that follows log files. The tap publishes a versioned list of those files in the Raft log,
	// from which the windowed step learns which files to wait for. The header holds the version that was current when the
	// record was read, so the step can tell when its node has not yet received that version.
	HeaderFiles = "weir-files"
	// HeaderSource is set on the outputs of a dedupe step, and identifies the partition and generation of the input record.
	// A record's ID normally shows these, but the outputs of a dedupe step have new IDs.
	HeaderSource = "weir-source"
	// HeaderWindow is set on the results of one windowed step that go on to another. It holds the start and the end of the
	// window that they belong to.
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

// IsOriginHeader reports whether a header only tells later steps where a record came from, or that it is a document.
// Such a header is not part of the message.
func IsOriginHeader(name string) bool {
	return name == HeaderFile || name == HeaderFiles || name == HeaderSource || name == HeaderWindow ||
		name == document.Header || strings.HasPrefix(name, HeaderResponsePrefix)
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
	// If the value is not valid JSON, it is either a malformed document or plain text. It counts as a document if its first
	// line starts with { and does not end with }, or consists of a single [.
	if first, _, _ := bytes.Cut(jsonl.Trim(value), newline); !ok && jsonl.IsDocumentStart(first) && (first[0] == '{' || jsonl.IsBlank(first[1:])) {
		// Replace the newlines with tabs, not spaces. JSON forbids both newlines and tabs inside a string, so a document that is
		// malformed for that reason stays malformed.
		return bytes.ReplaceAll(value, newline, []byte{'\t'})
	} else if !ok {
		return value
	}
	for i := range docs {
		docs[i] = jsonl.ToSingleLine(docs[i])
	}
	return bytes.Join(docs, newline)
}
