// Package brokermsg has what taps, steps and sinks share about a record that is one message of a broker. It is pure.
package brokermsg

import (
	"bytes"

	"weir/internal/base/jsonl"
)

const (
	// HeaderValue is the header of a record whose value was no plain line. A sink makes the same value of it again.
	HeaderValue = "weir-value"
	// HeaderSingle says that a value with newlines was one line or one JSON document. If a program makes several of it, each is a message.
	HeaderSingle = "weir-single"
	// HeaderFile has the name of a record's file. Taps set it only if a filter downstream asks for it.
	HeaderFile = "weir-file"
	// HeaderMessages says which messages the lines of a record come from. Taps set it only if a filter downstream asks for it.
	HeaderMessages = "weir-messages"
)

// Records have these headers only on their way to a window over endless input.
const (
	// HeaderFiles has the version of a followed glob's list of files, as of the record.
	HeaderFiles = "weir-files"
	// HeaderSource has the source and the generation that a record had upstream of a dedupe.
	HeaderSource = "weir-source"
	// HeaderWindow has the start and the end of the window whose rows a record has.
	HeaderWindow = "weir-window"
)

// HeaderDeadLetterID is the header of a replayed record, with the ID of its dead letter.
const HeaderDeadLetterID = "weir-dead-id"

// HeaderJobStepPrefix, followed by a role, is the header that says when and on which node a job's record has passed that role.
const HeaderJobStepPrefix = "weir-job-step-"

// IsOriginHeader reports whether a header tells later steps where a record comes from. It is no part of a message.
func IsOriginHeader(name string) bool {
	return name == HeaderFile || name == HeaderFiles || name == HeaderSource || name == HeaderWindow
}

// The values of HeaderValue.
const (
	ValueNull         = "null"  // It is a tombstone, which deletes its key.
	ValueMultiline    = "lines" // It has newlines.
	ValueFinalNewline = "ended" // It had a final newline, which the body lacks. It may have others.
)

// IsTombstone reports whether a record is a tombstone.
func IsTombstone(body []byte, header map[string]string) bool {
	return len(body) == 0 && header[HeaderValue] == ValueNull
}

// FlattenDocuments returns a value with each JSON document on one line. A broken document also becomes one line, so that it fails as a whole
// and none of its parts counts as a document. Other text stays as it is.
func FlattenDocuments(value []byte) []byte {
	newline := []byte{'\n'}
	if bytes.IndexByte(value, '\n') < 0 {
		return value
	}
	docs, ok := jsonl.Values(value)
	if first, _, _ := bytes.Cut(jsonl.Trim(value), newline); !ok && jsonl.IsDocumentStart(first) && (first[0] == '{' || jsonl.IsBlank(first[1:])) {
		return bytes.ReplaceAll(value, newline, []byte{'\t'}) // A space would make a string with a newline valid.
	} else if !ok {
		return value
	}
	for i := range docs {
		docs[i] = jsonl.ToSingleLine(docs[i])
	}
	return bytes.Join(docs, newline)
}
