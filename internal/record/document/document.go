// Package document defines the mark that keeps a record with several lines from being split. It does no I/O.
//
// A document is a message, request, response or frame that is one JSON value, or whose Content-Type is HTML, XML or a
// multipart form. Whoever makes such a record calls Mark. Code that would divide a record into lines checks the mark,
// and not the body.
//
// The mark is a header, so it passes through links, journals and dead letters without a change of format.
// However, outputs inherit the headers of their input, and the rows that a parser prints for a page are no document. The
// header therefore holds a hash of the body, and is void on any other body.
package document

import (
	"bytes"
	"encoding/json"
	"maps"
	"strconv"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/base/jsonl"
)

// Header is the name of the mark.
const Header = "weir-document"

// markOf returns the value of Header for a body. It ignores white space at both ends, which a program that forwards a
// document often changes. Marks are stored, so this function must never change.
func markOf(body []byte) string { return strconv.FormatUint(xxh3.Hash(jsonl.Trim(body)), 16) }

// IsMarked reports whether header marks body as a document.
func IsMarked(body []byte, header map[string]string) bool {
	return header != nil && header[Header] != "" && header[Header] == markOf(body)
}

// Mark returns the headers for a new record: with the mark if body is a document or is already marked, and otherwise
// without it. A single line needs no mark. contentType is "" if it is unknown. Mark does not modify header.
func Mark(body []byte, header map[string]string, contentType string) map[string]string {
	switch {
	case IsMarked(body, header):
		return header
	case bytes.IndexByte(body, '\n') < 0, !isLabeledDocument(body, contentType) && !isMultilineJSON(body):
		return Unmark(header)
	}
	marked := make(map[string]string, len(header)+1)
	maps.Copy(marked, header)
	marked[Header] = markOf(body)
	return marked
}

// Unmark returns header without the mark. It does not modify header.
func Unmark(header map[string]string) map[string]string {
	if header == nil || header[Header] == "" {
		return header
	}
	header = maps.Clone(header)
	delete(header, Header)
	return header
}

// ContentType returns the Content-Type among the headers of a message or a frame, whose names may have any case. If
// there are several, the result does not depend on the order of the map.
func ContentType(header map[string]string) (contentType string) {
	for name, value := range header {
		if strings.EqualFold(name, "Content-Type") {
			contentType = max(contentType, value)
		}
	}
	return contentType
}

// Compact returns a JSON document as a single line, and any other document unchanged.
func Compact(body []byte) []byte {
	if !isMultilineJSON(body) {
		return body
	}
	return jsonl.ToSingleLine(jsonl.Trim(body))
}

// isLabeledDocument reports whether the Content-Type of a body makes it a document.
func isLabeledDocument(body []byte, contentType string) bool {
	mediaType, _, _ := strings.Cut(contentType, ";")
	mediaType = strings.ToLower(strings.TrimSpace(mediaType))
	if mediaType == "text/html" { // Flask and PHP give this label to any body by default.
		return !isJSONLines(body)
	}
	return mediaType == "multipart/form-data" || strings.HasSuffix(mediaType, "/xml") || strings.HasSuffix(mediaType, "+xml")
}

// isJSONLines reports whether each line of body is blank or one JSON value.
func isJSONLines(body []byte) bool {
	for line := range bytes.Lines(body) {
		if !jsonl.IsBlank(line) && !json.Valid(jsonl.Trim(line)) {
			return false
		}
	}
	return true
}

// isMultilineJSON reports whether body is one JSON value that spans several lines. A block of JSON Lines costs only its
// first line, because json.Valid stops at the second value.
func isMultilineJSON(body []byte) bool {
	body = jsonl.Trim(body)
	return bytes.IndexByte(body, '\n') >= 0 && (body[0] == '{' || body[0] == '[') && json.Valid(body)
}
