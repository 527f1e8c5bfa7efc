package write

import (
	"bytes"
	"io"
	"slices"

	"weir/stream"
)

// What records look like in a file. Pure.

const (
	// textKeepMax is the largest buffer that is kept for the next Write, in bytes: twice what a Write of blocks usually has.
	textKeepMax = 8 << 20
	// packOverhead is what packing may add to a short text, in bytes: the head and the end of a member or frame, and of its blocks.
	packOverhead = 64
)

// Format is how a file or an object holds text: its first line and its compression. One goroutine at a time uses it.
type Format struct {
	header  []byte   // with its newline; nil if there is none
	packing *packing // nil for plain text
	quoted  bool     // A newline between quotes ends no line, as in CSV.
}

// FormatOf returns the format of a file with that name and first line, which may be empty.
func FormatOf(name, header string) Format {
	f := Format{packing: packingOf(name)}
	if header != "" {
		f.header = slices.Clip([]byte(header + "\n"))
	}
	return f
}

// CompressFile compresses a whole file, unless it is in this format already.
func (s Format) CompressFile(body []byte) []byte {
	if s.packing == nil || bytes.HasPrefix(body, []byte(s.packing.magic)) {
		return body
	}
	return s.packing.pack(nil, body)
}

// textBytes returns how long the text of records is at most.
func textBytes(rs []stream.Record) (n int) {
	for i := range rs {
		n += len(rs[i].Body) + 1
	}
	return n
}

// lines returns the text of records behind first. It is valid until the next call.
func (s *file) lines(first []byte, rs []stream.Record) []byte {
	if max(cap(s.buf), cap(s.packed)) > textKeepMax {
		s.buf, s.packed = nil, nil
	}
	s.buf = append(slices.Grow(s.buf[:0], len(first)+textBytes(rs)), first...)
	for i := range rs {
		s.buf = AppendText(s.buf, &rs[i])
	}
	return s.buf
}

// text is the records as the file has them.
func (s *file) text(rs []stream.Record) []byte {
	var header []byte
	if s.size <= s.blank {
		header = s.header
	}
	text := s.lines(header, rs)
	if s.packing == nil {
		return text
	}
	s.packed = s.packing.pack(s.packed[:0], text)
	return s.packed
}

// TextCapacity returns how much text fits into so many bytes of the file, however badly it packs.
func (s Format) TextCapacity(bytes int64) int64 {
	if s.packing != nil {
		return bytes - packOverhead - bytes/1024
	}
	return bytes
}

// FitLines returns as many lines of text as fit into so many bytes of the file, as the file has them, and the text that is left. The part
// of a new file has the header, and at least one line.
func (s Format) FitLines(text []byte, limit int64, isNew bool) (part, rest []byte) {
	var header []byte
	if isNew {
		header = s.header
	}
	for ; len(text) > 0; header, isNew = nil, false { // Packed lines leave room for more.
		n := len(text)
		if room := s.TextCapacity(limit-int64(len(part))) - int64(len(header)); int64(n) > room {
			n = s.lastEnd(text[:max(room, 0)])
		}
		if n == 0 && !isNew {
			break
		}
		if n == 0 {
			n = s.firstEnd(text)
		}
		lines := text[:n]
		if header != nil {
			lines = append(header, lines...)
		}
		if text = text[n:]; s.packing == nil {
			return lines, text
		}
		part = s.packing.pack(part, lines)
	}
	return part, text
}

// quotes counts the quotes of a text, if they matter.
func (s Format) quotes(text []byte) int {
	if !s.quoted {
		return 0
	}
	return bytes.Count(text, []byte{'"'})
}

// firstEnd returns the length of the first line.
func (s Format) firstEnd(text []byte) (end int) {
	quotes := 0
	for line := range bytes.Lines(text) {
		end += len(line)
		if quotes += s.quotes(line); quotes%2 == 0 {
			break
		}
	}
	return end
}

// lastEnd returns the length of all whole lines.
func (s Format) lastEnd(text []byte) int {
	end := bytes.LastIndexByte(text, '\n') + 1
	for quotes := s.quotes(text[:end]); quotes%2 == 1; {
		start := bytes.LastIndexByte(text[:end-1], '\n') + 1
		quotes -= s.quotes(text[start:end])
		end = start
	}
	return end
}

// heads reports whether a file begins with the header.
func (s Format) heads(r io.Reader) bool {
	if s.packing != nil {
		var err error
		if r, err = s.packing.open(r); err != nil {
			return false
		}
	}
	head := make([]byte, len(s.header))
	n, _ := io.ReadFull(r, head) // What cannot be read is no header.
	return bytes.Equal(bytes.TrimRight(head[:n], "\r\n"), bytes.TrimSuffix(s.header, newline))
}
