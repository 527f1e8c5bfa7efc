package fieldpath

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode"

	"weir/internal/base/rawjson"
)

const (
	// maxSamples is how many of the lines that lack a field are searched for a similar field name. Those lines are the
	// samples. One is not enough, because the first lines may not be typical of the input, or may have a null in that field.
	maxSamples = 8
	// maxSampleBytes is how much of a line is searched for a similar name. It keeps a search under a millisecond.
	maxSampleBytes = 16 << 10
	// maxSuggestionDepth is how many levels of nested objects are searched for a similar name.
	maxSuggestionDepth = 4
	// maxSuggestionBytes is the length of the longest path that is suggested, since a person has to read it.
	maxSuggestionBytes = 120
)

// Count tallies the input lines that lacked one field which the pipeline refers to. A misspelled field name causes no
// error by itself, so weir uses these counts to warn about it and to suggest the right name. Counts from several nodes
// can be added up.
type Count struct {
	// What describes the field as the warning names it, such as "the field .user.id".
	What    string `json:"what"`
	Lines   uint64 `json:"lines"`   // lines examined
	Missing uint64 `json:"missing"` // lines that lacked the field
	// Near is the suggested correction: a similar field name in one of the lines that lacked the field.
	Near string `json:"near,omitempty"`
	// Found means that some line had the field, which rules out a typo and suppresses the warning. Counts for jq filters set
	// it. Other counts leave it false, so that they cause a warning whenever most lines lack the field.
	Found bool `json:"found,omitempty"`

	samples int // lines searched for a suggestion so far
}

// MissingCounter is implemented by handlers and sinks that look up fields. Any goroutine may call Missing.
type MissingCounter interface {
	Missing() []Count
}

// WantsSample reports whether the caller should search a line that lacks the field for a suggestion, and store that in
// Near. Each call that returns true uses up one of the maxSamples searches. Once there is a suggestion, it returns false.
func (c *Count) WantsSample() bool {
	if c.Near != "" || c.samples == maxSamples {
		return false
	}
	c.samples++
	return true
}

// Add adds another count of the same field.
func (c *Count) Add(other Count) {
	c.What, c.Near = cmp.Or(c.What, other.What), cmp.Or(c.Near, other.Near)
	c.Found = c.Found || other.Found
	c.Lines += other.Lines
	c.Missing += other.Missing
}

// Most reports whether the field is missing from most lines, so that a warning is due: more than half lacked it, and
// Found is not set.
func (c Count) Most() bool { return !c.Found && c.Missing > c.Lines/2 }

// SumCounts merges two lists, adding up the counts that have the same What. It modifies neither list.
func SumCounts(a, b []Count) []Count {
	sums := slices.Clone(a)
	for _, c := range b {
		if i := slices.IndexFunc(sums, func(s Count) bool { return s.What == c.What }); i >= 0 {
			sums[i].Add(c)
		} else {
			sums = append(sums, c)
		}
	}
	return sums
}

// SuggestPath searches a JSON line for the field that the user probably meant by path, and returns it in jq syntax, or
// "" if there is none. It prefers a member whose full path differs from path only in case and punctuation. Otherwise it
// accepts a nested member whose own name differs in that way. Nulls and empty strings are never suggested.
func SuggestPath(path string, line []byte) string {
	line = TrimLine(line[:min(len(line), maxSampleBytes)])
	want, pathMatch, nameMatch := normalizeName(path), "", ""
	var walk func(object []byte, parentPath string, depth int)
	walk = func(object []byte, parentPath string, depth int) {
		for m := newMemberScanner(object); object[0] == '{' && m.next(); {
			switch memberPath := parentPath + JQSelector(string(m.name)); {
			case m.value[0] == 'n' || len(m.value) == 2 && m.value[0] == '"' || len(memberPath) > maxSuggestionBytes: // Skip null, "" and overlong paths.
			case normalizeName(memberPath) == want:
				pathMatch = memberPath
			case normalizeName(string(m.name)) == want:
				nameMatch = memberPath
			case depth < maxSuggestionDepth:
				walk(m.value, memberPath, depth+1)
			}
		}
	}
	if line = line[rawjson.SkipWhitespace(line, 0):]; want != "" && len(line) > 0 {
		walk(line, "", 1) // The top level has the empty path and depth 1.
	}
	return cmp.Or(pathMatch, nameMatch)
}

// SuggestHeader returns the name of another header that differs from name only in case and punctuation, or "".
func SuggestHeader(name string, header map[string]string) string {
	for _, other := range slices.Sorted(maps.Keys(header)) {
		if other != name && normalizeName(other) == normalizeName(name) {
			return other
		}
	}
	return ""
}

// normalizeName reduces a name to its letters and digits, in lower case.
func normalizeName(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, name)
}

// JQSelector returns the jq expression that selects the member with the given name, such as .id or ."first name".
func JQSelector(name string) string {
	const digits, nameChars = "0123456789", "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_"
	if name != "" && strings.Trim(name, nameChars+digits) == "" && !strings.Contains(digits, name[:1]) {
		return "." + name
	}
	return string(rawjson.Normal.AppendQuoted([]byte("."), []byte(name)))
}
