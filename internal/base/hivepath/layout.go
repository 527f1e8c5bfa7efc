package hivepath

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
)

// exactBytes is the length up to which a number keeps its digits as a key.
const exactBytes = 15

// A Layout is the directories of a sink's files. Any goroutine may use it.
type Layout struct {
	Keys  []string // the names of their columns
	above string   // what precedes each name
	parts []string // of the names, between slashes, with a * for each placeholder
}

// NewLayout returns the layout of names that follow above. Their pattern has a * for each placeholder.
func NewLayout(above, pattern string) Layout {
	l := Layout{above: above, parts: strings.Split(pattern, "/")}
	for key := range directories(above + pattern) {
		if !strings.Contains(key, "*") {
			l.Keys = append(l.Keys, key)
		}
	}
	return l
}

// EscapeForReaders escapes the first letter of each value in a name that readers would get wrong. pyarrow and Spark skip what begins with an
// underscore, and DuckDB takes key=null for no value.
func (l Layout) EscapeForReaders(name string) string {
	parts := strings.Split(name, "/")
	for i, part := range parts[:min(len(parts), len(l.parts))] {
		at := strings.IndexByte(l.parts[i], '*')
		if at < 0 || at >= len(part) {
			continue
		}
		hidden := at == 0 && part[0] == '_'
		if hidden || strings.HasSuffix(part[:at], "=") && strings.EqualFold(part[at:], "null") {
			parts[i] = fmt.Sprintf("%s%%%02X%s", part[:at], part[at], part[at+1:])
		}
	}
	return strings.Join(parts, "/")
}

// OmitColumns returns a copy of a line without the fields that the directories of its file hold. It fails if that would lose a value.
func (l Layout) OmitColumns(name, line []byte) ([]byte, error) {
	if !IsObject(line) {
		return line, nil
	}
	line = jsonl.Trim(line)
	row := append(make([]byte, 0, len(line)), '{')
	end := 1
	for key, value := range fieldpath.Members(line) {
		start := end
		end = cap(line) - cap(value) + len(value) // A value is a part of its line.
		member := line[start:end]
		switch omitted := slices.Contains(l.Keys, string(key)); {
		case omitted && !l.holds(name, string(key), value):
			return nil, fmt.Errorf("%s is %.60s, which hive would lose, since the line goes to %.200s: rename the field or the directory",
				fieldpath.JQSelector(string(key)), value, name)
		case omitted:
		case len(row) == 1:
			row = append(row, bytes.TrimLeft(member, ", \t\r")...)
		default:
			row = append(row, member...)
		}
	}
	return append(row, line[end:]...), nil
}

// holds reports whether a directory of a name has this value for the key.
func (l Layout) holds(name []byte, key string, value []byte) bool {
	text := string(fieldpath.AppendCanonicalKey(nil, value))
	if len(value) > exactBytes && fieldpath.NumberLength(value) > 0 {
		text = string(value)
	}
	for k, v := range directories(l.above + string(name)) {
		if k == key && (v == text || v == "0"+text && slices.Contains(clockKeys, key)) {
			return true
		}
	}
	return string(value) == "null"
}
