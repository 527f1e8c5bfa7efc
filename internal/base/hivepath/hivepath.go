// Package hivepath handles Hive-style partitioning, in which Hive, Spark, pyarrow and DuckDB store a column's value in
// a directory named key=value instead of in each row. Readers add such columns to the rows, and writers remove them:
//
//	lake/app=web/part-1 with {"id":1}  <->  {"id":1,"app":"web"}
//
// The package does no I/O.
package hivepath

import (
	"bytes"
	"iter"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
)

// nullDirValue is the value in the name of a directory whose rows have null in that column.
const nullDirValue = "__HIVE_DEFAULT_PARTITION__"

// zeroPaddedKeys lists the keys whose numbers are often padded so that the directories sort correctly, as in month=07.
// Such a value still counts as a number.
var zeroPaddedKeys = []string{"month", "day", "hour", "minute"}

// A Column is the name and the value that a key=value directory assigns to all rows below it.
type Column struct {
	Name  string // the part of the directory's name before the equals sign
	Key   []byte // Name in JSON quotes, ready to be written before the colon in an object
	Value []byte // JSON text
}

// TrimBaseDir returns path relative to dir, the directory of the pipeline file. Directories above the pipeline file do
// not describe rows, even if their names have the form key=value.
func TrimBaseDir(dir, path string) string {
	if dir == "" {
		return path
	}
	return strings.TrimPrefix(path, dir+"/")
}

// partitionDirs yields the key and the value of each key=value directory in the path of a file.
func partitionDirs(path string) iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for dir := range strings.SplitSeq(path[:max(0, strings.LastIndexByte(path, '/'))], "/") {
			key, value, found := strings.Cut(dir, "=")
			if found && key != "" && !yield(unescape(key), unescape(value)) {
				return
			}
		}
	}
}

// unescape decodes the percent escapes in a directory's key or value. If they are invalid, the program that created the
// directory evidently does not use escapes, so text is returned unchanged.
func unescape(text string) string {
	unescaped, err := url.PathUnescape(text)
	if err != nil {
		return text
	}
	return unescaped
}

// ParseColumns returns the columns in the path of a file. If two directories have the same key, the inner one wins.
func ParseColumns(path string) (columns []Column) {
	for key, value := range partitionDirs(path) {
		columns = slices.DeleteFunc(columns, func(c Column) bool { return c.Name == key })
		columns = append(columns, Column{Name: key, Key: quote(key), Value: toJSONValue(key, value)})
	}
	return columns
}

// toJSONValue converts a directory's value to JSON. The value becomes a number only if formatting that number gives the
// same text, so 007 stays a string. For zeroPaddedKeys, one leading zero is allowed.
func toJSONValue(key, text string) []byte {
	if text == nullDirValue {
		return []byte("null")
	}
	n, err := strconv.ParseInt(text, 10, 64)
	digits := strconv.FormatInt(n, 10)
	if err == nil && (digits == text || "0"+digits == text && slices.Contains(zeroPaddedKeys, key)) {
		return []byte(digits)
	}
	return quote(text)
}

func quote(text string) []byte { return rawjson.Sanitized.AppendQuoted(nil, []byte(text)) }

// IsPresentIn reports whether a JSON object has a member with the column's name.
func (c Column) IsPresentIn(object []byte) bool {
	// Skip the parsing if the name does not occur in the text at all, and cannot be hidden by a \u escape either.
	if !bytes.Contains(object, c.Key) && !bytes.Contains(object, []byte(`\u`)) {
		return false
	}
	for name := range fieldpath.Members(object) {
		if string(name) == c.Name {
			return true
		}
	}
	return false
}

// IsObject reports whether a line begins and ends like a JSON object.
func IsObject(line []byte) bool {
	line = jsonl.Trim(line)
	return len(line) > 1 && line[0] == '{' && line[len(line)-1] == '}'
}

// AddColumns adds to the line at text[start:] those columns that it lacks, and returns the extended text. A line that
// is not an object is left unchanged.
func AddColumns(text []byte, start int, columns []Column) []byte {
	if len(columns) == 0 || !IsObject(text[start:]) {
		return text
	}
	for _, c := range columns {
		object := jsonl.Trim(text[start:])
		if c.IsPresentIn(object) {
			continue
		}
		text = text[:bytes.LastIndexByte(text, '}')]
		if !jsonl.IsBlank(object[1 : len(object)-1]) {
			text = append(text, ',')
		}
		text = append(text, c.Key...)
		text = append(text, ':')
		text = append(text, c.Value...)
		text = append(text, '}')
	}
	return text
}
