package brokermsg

// This file encodes and decodes HeaderMessages. A tap may batch many broker messages into one record, and this header
// lets a downstream jq filter still see the offset, time, key and headers of the message behind each line.
//
// The value is text. Its first line is TOPIC/PARTITION. Each further line is an entry that describes one message, in
// tab-separated fields:
//
//	LINES OFFSET TIME KEY HEADERS
//
// LINES is how many lines of the record come from the message, where 0 means all of them. TIME is in Unix milliseconds.
// KEY is a JSON string. HEADERS is a sequence of JSON object members, each preceded by a comma. KEY and HEADERS are
// empty if the message's key and headers have become the record's own key and headers.

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/rawjson"
)

// MaxMessagesHeaderBytes is the most that a tap puts in HeaderMessages. It stays below the limit of 4 KiB for all
// headers of a record together. The value can also grow downstream: a step that turns one line into many raises LINES.
const MaxMessagesHeaderBytes = 3 << 10

// Metadata is what a filter can see of a broker message besides its value.
type Metadata struct {
	Lines  int // how many lines of the record come from the message; 0 means all
	Offset int64
	Time   time.Time
	Key    []byte
	Header map[string]string
}

// AppendEntry appends the message's entry to dst, which is a value of HeaderMessages.
func (m Metadata) AppendEntry(dst []byte) []byte {
	dst = append(dst, '\n')
	for _, n := range [...]int64{int64(m.Lines), m.Offset, m.Time.UnixMilli()} {
		dst = append(strconv.AppendInt(dst, n, 10), '\t')
	}
	if len(m.Key) > 0 {
		dst = rawjson.Sanitized.AppendQuoted(dst, m.Key)
	}
	return appendHeaders(append(dst, '\t'), m.Header)
}

// appendHeaders appends a comma and a JSON object member for each header, sorted by name. It omits the headers that
// weir itself adds: those that say where a record came from, and HeaderValue and HeaderSingle, which tell a sink how to
// turn lines back into the value of a message.
func appendHeaders(dst []byte, header map[string]string) []byte {
	if len(header) == 0 {
		return dst
	}
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if !IsOriginHeader(name) && name != HeaderMessages && name != HeaderValue && name != HeaderSingle {
			dst = append(rawjson.Sanitized.AppendQuoted(append(dst, ','), []byte(name)), ':')
			dst = rawjson.Sanitized.AppendQuoted(dst, []byte(header[name]))
		}
	}
	return dst
}

// LineIndex is a parsed HeaderMessages. It maps each line of a record to the message that the line came from. The zero
// value has no messages.
type LineIndex struct {
	partition string   // TOPIC/PARTITION
	entries   []string // one per message, without the LINES field
	entryEnds []int    // for each entry, the index just after its last line; empty if one entry covers all lines
}

// Parse parses the header of a record that has the given number of lines. If the entries do not add up to that number,
// the index is left empty.
func (m *LineIndex) Parse(header string, lines int) {
	*m = LineIndex{entries: m.entries[:0], entryEnds: m.entryEnds[:0]}
	m.partition, header, _ = strings.Cut(header, "\n")
	if entry, all := strings.CutPrefix(header, "0\t"); all {
		m.entries = append(m.entries, entry)
		return
	}
	end := 0
	for line := range strings.SplitSeq(header, "\n") {
		digits, entry, _ := strings.Cut(line, "\t")
		n, _ := strconv.ParseUint(digits, 10, 30) // A malformed count fails the check below.
		end += int(n)
		m.entries = append(m.entries, entry)
		m.entryEnds = append(m.entryEnds, end)
	}
	if end != lines {
		*m = LineIndex{}
	}
}

// IsPerLine reports whether the entries have line counts. If so, a step that drops or adds lines must rewrite the
// header.
func (m *LineIndex) IsPerLine() bool { return len(m.entryEnds) > 0 }

// IsAlone reports whether the line with a 0-based index is the only one of its message. IsPerLine must hold.
func (m *LineIndex) IsAlone(index int) bool {
	i, isLast := slices.BinarySearch(m.entryEnds, index+1)
	return isLast && (index == 0 || i > 0 && m.entryEnds[i-1] == index)
}

// entryForLine returns the entry for the line with a 0-based index, or "" if there is none.
func (m *LineIndex) entryForLine(index int) string {
	if i, _ := slices.BinarySearch(m.entryEnds, index+1); i < len(m.entries) {
		return m.entries[i]
	}
	return ""
}

// HeaderForLine returns the header for a record that derives entirely from the line with a 0-based index.
func (m *LineIndex) HeaderForLine(index int) string {
	return m.partition + "\n0\t" + m.entryForLine(index)
}

// HeaderForLines returns the header for a record whose lines derive, in order, from the lines with these 1-based
// numbers.
func (m *LineIndex) HeaderForLines(numbers []uint64) string {
	text := []byte(m.partition)
	for len(numbers) > 0 {
		entry := m.entryForLine(int(numbers[0]) - 1)
		n := 1
		for n < len(numbers) && m.entryForLine(int(numbers[n])-1) == entry {
			n++
		}
		text = strconv.AppendInt(append(text, '\n'), int64(n), 10)
		text = append(append(text, '\t'), entry...)
		numbers = numbers[n:]
	}
	return string(text)
}

// AppendMeta appends the JSON object that a jq filter sees as $meta for the line with a 0-based index. key and header
// belong to the record. A corrupt HeaderMessages may result in invalid JSON.
func (m *LineIndex) AppendMeta(dst []byte, index int, key []byte, header map[string]string) []byte {
	offset, rest, hasEntry := strings.Cut(m.entryForLine(index), "\t")
	millis, rest, _ := strings.Cut(rest, "\t")
	entryKey, entryHeaders, _ := strings.Cut(rest, "\t")
	dst = append(dst, '{')
	if hasEntry {
		topic, partition, _ := strings.Cut(m.partition, "/")
		dst = rawjson.Sanitized.AppendQuoted(append(dst, `"topic":`...), []byte(topic))
		dst = append(append(dst, `,"partition":`...), partition...)
		dst = append(append(dst, `,"offset":`...), offset...)
		if n, err := strconv.ParseInt(millis, 10, 64); err == nil && n >= 0 { // Messages in old formats have no timestamp.
			dst = time.UnixMilli(n).UTC().AppendFormat(append(dst, `,"time":`...), `"2006-01-02T15:04:05.000Z"`)
		}
		dst = append(dst, ',')
	}
	dst = append(dst, `"key":`...)
	switch {
	case entryKey != "":
		dst = append(dst, entryKey...)
	case len(key) > 0:
		dst = rawjson.Sanitized.AppendQuoted(dst, key)
	default:
		dst = append(dst, "null"...)
	}
	dst = append(dst, `,"headers":`...)
	start := len(dst)
	dst = append(dst, entryHeaders...)
	// Add the record's own headers. If the line has an entry and the record has only one header, that header is
	// HeaderMessages, so there is nothing to add.
	if len(header) > 1 || !hasEntry {
		dst = appendHeaders(dst, header)
	}
	if len(dst) == start {
		return append(dst, "{}}"...)
	}
	dst[start] = '{' // Overwrite the first comma.
	return append(dst, "}}"...)
}
