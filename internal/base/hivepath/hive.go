// Package hivepath knows the directories named key=value, in which Hive, Spark, pyarrow and DuckDB keep the columns of a partition. It is pure.
//
//	lake/app=web/part-1  {"id":1}   <->   {"id":1,"app":"web"}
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
)

// null is the value of a directory whose rows have none.
const null = "__HIVE_DEFAULT_PARTITION__"

// clockKeys are the keys whose numbers have a leading zero only so that directories sort.
var clockKeys = []string{"month", "day", "hour", "minute"}

// A Column is what a directory says of all rows below it.
type Column struct {
	Name  string
	Key   []byte // the name in JSON
	Value []byte // in JSON
}

// TrimBaseDir returns the part of a path that counts: the directories above that of the pipeline file say nothing of rows.
func TrimBaseDir(dir, path string) string {
	if dir == "" {
		return path
	}
	return strings.TrimPrefix(path, dir+"/")
}

// directories yields the key and the value of each such directory in the path of a file.
func directories(path string) iter.Seq2[string, string] {
	return func(yield func(key, value string) bool) {
		for dir := range strings.SplitSeq(path[:max(0, strings.LastIndexByte(path, '/'))], "/") {
			key, value, found := strings.Cut(dir, "=")
			if found && key != "" && !yield(unescape(key), unescape(value)) {
				return
			}
		}
	}
}

// unescape leaves a text as it is if its writer has evidently not escaped it.
func unescape(text string) string {
	plain, err := url.PathUnescape(text)
	if err != nil {
		return text
	}
	return plain
}

// ParseColumns returns those of the path of a file. Of two directories with one key, the inner one counts.
func ParseColumns(path string) (all []Column) {
	for key, value := range directories(path) {
		all = slices.DeleteFunc(all, func(c Column) bool { return c.Name == key })
		all = append(all, Column{Name: key, Key: quote(key), Value: valueOf(key, value)})
	}
	return all
}

// valueOf makes a number only of a text that this number would give again, so 007 stays a string.
func valueOf(key, text string) []byte {
	if text == null {
		return []byte("null")
	}
	n, err := strconv.ParseInt(text, 10, 64)
	digits := strconv.FormatInt(n, 10)
	if err == nil && (digits == text || "0"+digits == text && slices.Contains(clockKeys, key)) {
		return []byte(digits)
	}
	return quote(text)
}

func quote(text string) []byte { return append(jsonl.AppendEscaped([]byte{'"'}, []byte(text)), '"') }

// IsPresentIn reports whether an object has a field with the name of the column.
func (c Column) IsPresentIn(object []byte) bool {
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

// IsObject reports whether a line has the ends of a JSON object.
func IsObject(line []byte) bool {
	line = jsonl.Trim(line)
	return len(line) > 1 && line[0] == '{' && line[len(line)-1] == '}'
}

// AddColumns gives the line at text[start:] the columns that it lacks. A line that is no object stays as it is.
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
