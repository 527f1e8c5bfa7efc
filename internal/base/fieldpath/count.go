package fieldpath

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode"
)

const (
	// samplesMax is in how many lines a Count looks for a similar name: the first few may be titles, or have a null there.
	samplesMax = 8
	// sampleBytesMax is how much of a line is searched for a similar name, in bytes, so that a search takes under a millisecond.
	sampleBytesMax = 16 << 10
	// nearDepthMax is how many objects deep that search goes.
	nearDepthMax = 4
	// nearBytesMax is the longest path that is suggested, in bytes: a person reads it.
	nearBytesMax = 120
)

// Count says how many lines lacked a field. The counts of several nodes add up.
type Count struct {
	What    string `json:"what"` // the key, column or expression, as a message names it
	Lines   uint64 `json:"lines"`
	Missing uint64 `json:"missing"`
	Near    string `json:"near,omitempty"`  // a similar name that one of these lines has
	Found   bool   `json:"found,omitempty"` // One line with the field is enough, and there was one.

	samples int
}

// MissingCounter is a handler or a sink that looks for fields. Any goroutine may call Missing.
type MissingCounter interface {
	Missing() []Count
}

// WantsSample reports whether the caller should look for Near in a line that lacks the field. It is true only a few times.
func (c *Count) WantsSample() bool {
	if c.Near != "" || c.samples == samplesMax {
		return false
	}
	c.samples++
	return true
}

// Add adds another count of the same field.
func (c *Count) Add(o Count) {
	c.What, c.Near = cmp.Or(c.What, o.What), cmp.Or(c.Near, o.Near)
	c.Found = c.Found || o.Found
	c.Lines += o.Lines
	c.Missing += o.Missing
}

// Most reports whether more than half of the lines lacked the field, and that matters.
func (c Count) Most() bool { return !c.Found && c.Missing > c.Lines/2 }

// SumCounts returns the sums of two lists by What, and changes neither.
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

// SuggestPath returns the path, as jq writes it, of a member of line that differs from path only in case and punctuation, or that has such a
// name within another object; "": there is none.
func SuggestPath(path string, line []byte) string {
	line = TrimLine(line[:min(len(line), sampleBytesMax)])
	want, same, inner := fold(path), "", ""
	var walk func(object []byte, above string, depth int)
	walk = func(object []byte, above string, depth int) {
		for m := membersOf(object); object[0] == '{' && m.next(); {
			switch here := above + JQSelector(string(m.name)); {
			case m.value[0] == 'n' || len(m.value) == 2 && m.value[0] == '"' || len(here) > nearBytesMax:
			case fold(here) == want:
				same = here
			case fold(string(m.name)) == want:
				inner = here
			case depth < nearDepthMax:
				walk(m.value, here, depth+1)
			}
		}
	}
	if line = line[skipBlanks(line, 0):]; want != "" && len(line) > 0 {
		walk(line, "", 1)
	}
	return cmp.Or(same, inner)
}

// SuggestHeader returns another header whose name differs from name only in case and punctuation; "": there is none.
func SuggestHeader(name string, header map[string]string) string {
	for _, other := range slices.Sorted(maps.Keys(header)) {
		if other != name && fold(other) == fold(name) {
			return other
		}
	}
	return ""
}

// fold keeps the letters and digits of a name, in lower case.
func fold(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, name)
}

// JQSelector returns the step of jq that selects a member.
func JQSelector(name string) string {
	const digits, letters = "0123456789", "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_"
	if name != "" && strings.Trim(name, letters+digits) == "" && !strings.Contains(digits, name[:1]) {
		return "." + name
	}
	return string(appendQuoted([]byte("."), name))
}
