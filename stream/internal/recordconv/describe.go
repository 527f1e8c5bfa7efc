package recordconv

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"weir/internal/record/docbuffer"
	"weir/internal/record/tableslice"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/wire"
)

// maxExcerptBytes is how much of a record an error message quotes.
const maxExcerptBytes = 60

// Describe identifies a record in an error message, so that a user can find it.
func Describe(rec *stream.Record) string {
	if path := rec.Header["path"]; rec.IsFile() && path != "" {
		return "file " + path
	}
	if slice, ok := tableslice.Of(rec.Body, rec.Header); ok {
		return slice.String()
	}
	if len(rec.Parts) > 0 {
		rec = &rec.Parts[0] // a merged record has no body of its own
	}
	return fmt.Sprintf("record %d of its source, %s", rec.ID.Seq, QuoteExcerpt(docbuffer.AppendSummary(nil, rec.Body, rec.Buffers)))
}

// QuoteExcerpt returns the start of the first line of body, in quotes.
func QuoteExcerpt(body []byte) string {
	line, _, more := bytes.Cut(body, []byte{'\n'})
	if line = docbuffer.HideReferences(line[:min(len(line), 8*maxExcerptBytes)]); len(line) > maxExcerptBytes {
		line, more = line[:maxExcerptBytes], true
	}
	if more {
		return fmt.Sprintf("which begins %q", line)
	}
	return fmt.Sprintf("%q", line)
}

// DescribeLine identifies a line for an error message. location may hold the number of the block's first line, optionally
// followed by a space and a file name. If so, DescribeLine gives the line number in the input. Otherwise it quotes the line.
func DescribeLine(l stream.FailedLine, location string) string {
	digits, file, _ := strings.Cut(location, " ")
	if first, err := strconv.ParseUint(digits, 10, 63); err == nil && first > 0 {
		return fmt.Sprintf("line %d of %s", first+uint64(l.Index), cmp.Or(file, "the input"))
	}
	return "the line " + QuoteExcerpt(l.Body)
}

// ToPeeked returns a copy of the start of a record, as a user sees it, and the complete body in that form, which may be r's own.
func ToPeeked(r *wire.Record) (_ datapath.Peeked, body []byte) {
	body, header, buffers := docbuffer.Unpack(r.Body, r.Header)
	if buffers != nil {
		body = docbuffer.AppendSummary(nil, body, buffers)
	}
	header = maps.Clone(header)
	if delete(header, stream.HeaderAt); len(header) == 0 { // HeaderAt, which has the record's line number in the input, is only for weir's own use
		header = nil
	}
	return datapath.Peeked{
		ID:    stream.ID{Source: r.Source, Gen: r.Gen, Seq: r.Seq, Path: r.Path},
		Out:   stream.Out{Body: bytes.Clone(body[:min(len(body), datapath.PeekBytesMax)]), Key: bytes.Clone(r.Key), Header: header},
		Bytes: len(r.Body),
	}, body
}
