package brokermsg

// The value of HeaderMessages is text. Its first line is TOPIC/PARTITION. Each further line describes a message, with tabs between
//
//	LINES  OFFSET  TIME  KEY  HEADERS
//
// LINES is how many lines of the record come from the message; 0 means all. TIME is in Unix milliseconds. KEY is a JSON string, and
// HEADERS is members of a JSON object, each with a comma before it. Both are empty if the record itself has them.

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/jsonl"
)

// MaxMessagesHeaderBytes is the most that a tap puts into HeaderMessages. All headers have 4 KiB, and steps may add digits to LINES.
const MaxMessagesHeaderBytes = 3 << 10

// Metadata is what a filter can know of a message beside its value.
type Metadata struct {
	Lines  int
	Offset int64
	Time   time.Time
	Key    []byte
	Header map[string]string
}

// AppendEntry adds the message to the value of HeaderMessages.
func (m Metadata) AppendEntry(dst []byte) []byte {
	dst = append(dst, '\n')
	for _, n := range [...]int64{int64(m.Lines), m.Offset, m.Time.UnixMilli()} {
		dst = append(strconv.AppendInt(dst, n, 10), '\t')
	}
	if len(m.Key) > 0 {
		dst = appendString(dst, m.Key)
	}
	return appendHeaders(append(dst, '\t'), m.Header)
}

func appendString(dst, text []byte) []byte {
	return append(jsonl.AppendEscaped(append(dst, '"'), text), '"')
}

// appendHeaders appends a comma and a member for each header, sorted by name. It leaves out those of this package.
func appendHeaders(dst []byte, header map[string]string) []byte {
	if len(header) == 0 {
		return dst
	}
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if !IsOriginHeader(name) && name != HeaderMessages && name != HeaderValue && name != HeaderSingle {
			dst = append(appendString(append(dst, ','), []byte(name)), ':')
			dst = appendString(dst, []byte(header[name]))
		}
	}
	return dst
}

// LineIndex says which message each line of a record comes from. The zero value knows none.
type LineIndex struct {
	partition string
	entries   []string // without LINES
	ends      []int    // the index of the line after each entry's last; empty: one entry has all lines
}

// Parse reads the header of a record with so many lines. A header that does not account for these lines says nothing.
func (m *LineIndex) Parse(header string, lines int) {
	*m = LineIndex{entries: m.entries[:0], ends: m.ends[:0]}
	m.partition, header, _ = strings.Cut(header, "\n")
	if entry, all := strings.CutPrefix(header, "0\t"); all {
		m.entries = append(m.entries, entry)
		return
	}
	end := 0
	for line := range strings.SplitSeq(header, "\n") {
		digits, entry, _ := strings.Cut(line, "\t")
		n, _ := strconv.ParseUint(digits, 10, 30) // Anything but a number fails the check below.
		end += int(n)
		m.entries = append(m.entries, entry)
		m.ends = append(m.ends, end)
	}
	if end != lines {
		*m = LineIndex{}
	}
}

// IsPerLine reports whether the header goes by lines, so that a step which drops or adds lines must write it again.
func (m *LineIndex) IsPerLine() bool { return len(m.ends) > 0 }

// entry returns that of the line with an index, or "".
func (m *LineIndex) entry(index int) string {
	if i, _ := slices.BinarySearch(m.ends, index+1); i < len(m.entries) {
		return m.entries[i]
	}
	return ""
}

// HeaderForLine returns the header for all that is made of the line with an index.
func (m *LineIndex) HeaderForLine(index int) string { return m.partition + "\n0\t" + m.entry(index) }

// HeaderForLines returns the header for a record whose lines come from the lines with these numbers, counted from 1.
func (m *LineIndex) HeaderForLines(numbers []uint64) string {
	text := []byte(m.partition)
	for len(numbers) > 0 {
		entry := m.entry(int(numbers[0]) - 1)
		n := 1
		for n < len(numbers) && m.entry(int(numbers[n])-1) == entry {
			n++
		}
		text = strconv.AppendInt(append(text, '\n'), int64(n), 10)
		text = append(append(text, '\t'), entry...)
		numbers = numbers[n:]
	}
	return string(text)
}

// AppendMeta appends $meta for the line with an index. key and header are the record's. A damaged header may give invalid JSON.
func (m *LineIndex) AppendMeta(dst []byte, index int, key []byte, header map[string]string) []byte {
	offset, rest, known := strings.Cut(m.entry(index), "\t")
	millis, rest, _ := strings.Cut(rest, "\t")
	ownKey, ownHeaders, _ := strings.Cut(rest, "\t")
	dst = append(dst, '{')
	if known {
		topic, partition, _ := strings.Cut(m.partition, "/")
		dst = appendString(append(dst, `"topic":`...), []byte(topic))
		dst = append(append(dst, `,"partition":`...), partition...)
		dst = append(append(dst, `,"offset":`...), offset...)
		if n, err := strconv.ParseInt(millis, 10, 64); err == nil && n >= 0 { // Old messages have no time.
			dst = time.UnixMilli(n).UTC().AppendFormat(append(dst, `,"time":`...), `"2006-01-02T15:04:05.000Z"`)
		}
		dst = append(dst, ',')
	}
	dst = append(dst, `"key":`...)
	switch {
	case ownKey != "":
		dst = append(dst, ownKey...)
	case len(key) > 0:
		dst = appendString(dst, key)
	default:
		dst = append(dst, "null"...)
	}
	dst = append(dst, `,"headers":`...)
	start := len(dst)
	dst = append(dst, ownHeaders...)
	if len(header) > 1 || !known {
		dst = appendHeaders(dst, header)
	}
	if len(dst) == start {
		return append(dst, "{}}"...)
	}
	dst[start] = '{' // in place of the first comma
	return append(dst, "}}"...)
}
