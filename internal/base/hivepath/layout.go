package hivepath

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
)

// maxExactNumberLength is the most characters that a number may have for a float64 to preserve all its digits. Numbers
// up to that length are normalized through a float64 before they are compared. Longer ones are compared as written.
const maxExactNumberLength = 15

// A Layout describes the Hive-style key=value directories into which a sink writes its files. Such a directory stores a
// column's value for all rows below it.
//
// A file's path is a fixed prefix followed by a name, which may include directories, as in app=web/1.csv. The sink builds
// each name from a template, by filling its placeholders with values. A Layout is safe for concurrent use.
type Layout struct {
	Keys         []string // the names of the columns that the directories store
	prefix       string   // the fixed part of the path that precedes each file name
	patternParts []string // the template split at slashes, with a * for each placeholder
}

// NewLayout returns the layout of the files whose paths consist of prefix and a name that matches pattern. The pattern
// has a * for each placeholder.
func NewLayout(prefix, pattern string) Layout {
	l := Layout{prefix: prefix, patternParts: strings.Split(pattern, "/")}
	for key := range partitionDirs(prefix + pattern) {
		if !strings.Contains(key, "*") {
			l.Keys = append(l.Keys, key)
		}
	}
	return l
}

// EscapeForReaders returns name with the first character of a placeholder's value percent-encoded wherever other tools
// would misread that value. pyarrow and Spark skip names that begin with an underscore, and DuckDB reads key=null as a
// missing value.
func (l Layout) EscapeForReaders(name string) string {
	parts := strings.Split(name, "/")
	for i, part := range parts[:min(len(parts), len(l.patternParts))] {
		valueStart := strings.IndexByte(l.patternParts[i], '*')
		if valueStart < 0 || valueStart >= len(part) {
			continue
		}
		wouldBeSkipped := valueStart == 0 && part[0] == '_'
		if wouldBeSkipped || strings.HasSuffix(part[:valueStart], "=") && strings.EqualFold(part[valueStart:], "null") {
			parts[i] = fmt.Sprintf("%s%%%02X%s", part[:valueStart], part[valueStart], part[valueStart+1:])
		}
	}
	return strings.Join(parts, "/")
}

// OmitColumns returns a copy of a JSON line without the fields that the key=value directories of its file already store.
// name is the name of that file. OmitColumns fails if a field differs from its directory, because that value would be
// lost. A line that is not an object is returned as is.
func (l Layout) OmitColumns(name, line []byte) ([]byte, error) {
	if !IsObject(line) {
		return line, nil
	}
	line = jsonl.Trim(line)
	row := append(make([]byte, 0, len(line)), '{')
	end := 1
	for key, value := range fieldpath.Members(line) {
		start := end
		end = cap(line) - cap(value) + len(value) // value is a subslice of line, so the difference of their capacities is its offset.
		member := line[start:end]
		switch omitted := slices.Contains(l.Keys, string(key)); {
		case omitted && !l.pathHasValue(name, string(key), value):
			return nil, fmt.Errorf("%s is %.60s, which hive would lose, since its directory has another value: "+
				"rename the field, or set hive: false on the sink", fieldpath.JQSelector(string(key)), value)
		case omitted:
		case len(row) == 1:
			row = append(row, bytes.TrimLeft(member, ", \t\r")...)
		default:
			row = append(row, member...)
		}
	}
	return append(row, line[end:]...), nil
}

// StoresEmptyAsNull reports whether OmitColumns drops an empty string from a line, which readers then take for null.
func (l Layout) StoresEmptyAsNull(name, line []byte) bool {
	if !bytes.Contains(name, []byte(nullDirValue)) || !IsObject(line) {
		return false
	}
	for key, value := range fieldpath.Members(jsonl.Trim(line)) {
		if string(value) == `""` && slices.Contains(l.Keys, string(key)) {
			return true
		}
	}
	return false
}

// pathHasValue reports whether value can be recovered from the directory for key in a file name. It also returns
// true for null, since there is then no value to lose, and for an empty string in the directory of null, where Hive and
// Spark put it too.
func (l Layout) pathHasValue(name []byte, key string, value []byte) bool {
	text := string(fieldpath.AppendCanonicalKey(nil, value)) // Unquote a string, and normalize a number: 1.0 becomes 1.
	if len(value) > maxExactNumberLength && rawjson.NumberLength(value) > 0 {
		text = string(value)
	}
	for k, v := range partitionDirs(l.prefix + string(name)) {
		if k == key && text == "" && v == nullDirValue {
			return true
		}
		if k == key && (v == text || v == "0"+text && slices.Contains(zeroPaddedKeys, key)) { // For parts of a date, a leading zero is allowed: month=03 matches 3.
			return true
		}
	}
	return string(value) == "null"
}
