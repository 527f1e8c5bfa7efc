package textformat

import "sort"

// DocumentSpans locates the documents within a buffer of text, so that rotation ends no file in the middle of one. The
// zero value describes a text without documents.
type DocumentSpans struct {
	textBytes int
	spans     []textSpan // in ascending order
}

// textSpan is the range of offsets [start, end).
type textSpan struct{ start, end int }

// Append records that n bytes were appended to the text.
func (d *DocumentSpans) Append(n int, isDocument bool) {
	if isDocument {
		d.spans = append(d.spans, textSpan{d.textBytes, d.textBytes + n})
	}
	d.textBytes += n
}

// around returns the document that a split of rest at offset would divide, or else the empty span at offset. rest is a
// suffix of the text, and all offsets are relative to it.
func (d DocumentSpans) around(rest []byte, offset int) textSpan {
	base := d.textBytes - len(rest)
	i := sort.Search(len(d.spans), func(i int) bool { return d.spans[i].end > base+offset })
	if i == len(d.spans) || d.spans[i].start >= base+offset {
		return textSpan{offset, offset}
	}
	return textSpan{d.spans[i].start - base, d.spans[i].end - base}
}
