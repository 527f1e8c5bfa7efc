package recordconv

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"weir/internal/record/docbuffer"
	"weir/internal/record/tableslice"
	"weir/stream"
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
