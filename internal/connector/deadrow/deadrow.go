// Package deadrow shows as JSON the dead letters that are not stored as text, so that a replay has their types: the slices of
// `records: table`, and documents with buffers.
package deadrow

import (
	"bytes"
	"io"
	"strings"

	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/internal/dead"
	"weir/internal/record/docbuffer"
	"weir/internal/record/tableslice"
)

const (
	// maxShownBytes limits the JSON of a slice. A larger one is shown as the Parquet file.
	maxShownBytes = 16 << 20
	// maxRowExcerptBytes is the length of the excerpt of a slice, as dead.Store.Excerpt has it for text.
	maxRowExcerptBytes = 200
)

// ShownBody returns the body of a dead letter as users see it: the rows of a slice as JSON lines, a document with a
// summary of each of its buffers, and any other unchanged.
func ShownBody(c dead.Content) []byte {
	if text, _, buffers := docbuffer.Unpack(c.Body, c.Header); buffers != nil {
		return docbuffer.AppendSummary(nil, text, buffers)
	}
	if rows, ok := rowsAsJSON(c, maxShownBytes+1); ok && len(rows) <= maxShownBytes {
		return rows
	}
	return c.Body
}

// Excerpt returns the start of what ShownBody returns for a dead letter in store.
func Excerpt(store *dead.Store, l dead.Letter) string {
	if l.Header[docbuffer.Header] != "" {
		_, c, _ := store.Get(l.ID) // Show reports what is wrong with the dead letter.
		body := ShownBody(c)
		return strings.ToValidUTF8(string(body[:min(len(body), maxRowExcerptBytes)]), "\ufffd")
	}
	if l.Header[tableslice.Header] != "" {
		_, c, _ := store.Get(l.ID) // Show reports what is wrong with the dead letter.
		if rows, ok := rowsAsJSON(c, maxRowExcerptBytes); ok {
			return strings.ToValidUTF8(string(rows), "\ufffd")
		}
	}
	return store.Excerpt(l.ID)
}

// rowsAsJSON returns up to limit bytes of the rows of a slice. ok is false for any other body, and for unreadable rows.
func rowsAsJSON(c dead.Content, limit int64) (rows []byte, ok bool) {
	slice, isSlice := tableslice.Of(c.Body, c.Header)
	if !isSlice {
		return nil, false
	}
	lenient := text.Config{Encoding: "utf-8"} // A row may be dead because its text is not UTF-8.
	reader := parquet.NewReader(parquet.Input{File: bytes.NewReader(c.Body), Size: int64(len(c.Body)), Name: slice.File, Text: lenient})
	rows, err := io.ReadAll(io.LimitReader(reader, limit))
	return bytes.TrimSuffix(rows, []byte("\n")), err == nil
}
