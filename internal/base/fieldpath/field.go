// Package fieldpath finds the fields of a record. Keys, columns and the placeholders of URLs all use it, so that one name means one
// field everywhere. It also counts the lines that lack a field. It has no goroutines.
//
// A path is first read plainly. The member whose name is the whole path wins, even if it is null. If there is none, the text before
// the first dot names a member or the index of an element, and the rest is a path within that. So a.b finds {"a.b":1} and {"a":{"b":1}}.
//
// If that finds nothing, a path with a leading dot, quotes, brackets or backslashes is read as jq reads it: ."a.b", .["a b"] and
// .a[0] each name exactly one place. The leading dot may be left out, and a\.b is ."a.b".
//
// Of repeated members the last one counts, as in jq.
package fieldpath

import (
	"bytes"
	"strconv"
	"strings"
)

const bom = "\xef\xbb\xbf"

// TrimLine returns line without a leading byte order mark and a trailing CR, neither of which is data.
func TrimLine(line []byte) []byte {
	return bytes.TrimSuffix(bytes.TrimPrefix(line, []byte(bom)), []byte("\r"))
}

// IsBlank reports whether a line has nothing but a byte order mark and white space.
func IsBlank(line []byte) bool {
	line = TrimLine(line)
	return skipBlanks(line, 0) == len(line)
}

// Path names a field of a JSON value. It is safe for concurrent use.
type Path struct {
	text  string
	steps []string // the names and indices of the exact reading; nil: the path has only the plain one
}

// Parse reads a path. Any text is one, since any text can be the name of a member.
func Parse(text string) Path {
	if !strings.HasPrefix(text, ".") && !strings.ContainsAny(text, `"[\`) {
		return Path{text: text}
	}
	return Path{text, parseSteps(text)}
}

// String returns the path as it was written.
func (p Path) String() string { return p.text }

// IsPlainName reports whether the path can mean only the member of that very name.
func (p Path) IsPlainName() bool { return p.steps == nil && !strings.Contains(p.text, ".") }

// IsLikelyTypo reports whether the path is more likely a mistake than a name: it has an empty part, or a quote or bracket that does not close.
func (p Path) IsLikelyTypo() bool {
	return p.steps == nil && (strings.Contains("."+p.text+".", "..") ||
		strings.Count(p.text, `"`)%2 == 1 || strings.Count(p.text, "[") != strings.Count(p.text, "]"))
}

// Find returns the JSON text of the field, which is a part of line; nil: the field is missing or null. It does not validate the line.
func (p Path) Find(line []byte) []byte {
	value := p.FindRaw(line)
	if len(value) == 0 || value[0] == 'n' {
		return nil
	}
	return value
}

// FindRaw is like Find, but tells null from a missing field.
func (p Path) FindRaw(line []byte) []byte {
	line = TrimLine(line)
	line = line[skipBlanks(line, 0):]
	value := findPlain(line, p.text)
	if value == nil && p.steps != nil {
		value = line
		for _, step := range p.steps {
			value, _ = child(value, step, step)
		}
	}
	return value
}

func findPlain(value []byte, path string) []byte {
	for {
		first, rest, nested := strings.Cut(path, ".")
		whole, inner := child(value, path, first)
		if whole != nil || !nested || inner == nil {
			return whole
		}
		value, path = inner, rest
	}
}

// child returns two members of an object, or two elements of an array, in one pass. The name short is a prefix of the name long.
func child(value []byte, long, short string) (ofLong, ofShort []byte) {
	if len(value) == 0 {
		return nil, nil
	}
	if value[0] == '[' {
		if ofShort = element(value, short); long == short {
			ofLong = ofShort
		}
		return ofLong, ofShort
	}
	for m := membersOf(value); m.next(); {
		switch string(m.name) {
		case long:
			ofLong = m.value
		case short:
			ofShort = m.value
		default:
			continue
		}
		// To search the rest for a repetition is much faster than to read it.
		if rest := value[m.at:]; !bytes.Contains(rest, []byte(short)) && bytes.IndexByte(rest, '\\') < 0 {
			break
		}
	}
	return ofLong, ofShort
}

// element returns the element of an array at an index. A negative one counts from the end, as in jq.
func element(array []byte, index string) []byte {
	n, err := strconv.Atoi(index)
	if err != nil {
		return nil
	}
	if n < 0 {
		for m := membersOf(array); m.next(); {
			n++
		}
	}
	for m := membersOf(array); n >= 0 && m.next(); n-- {
		if n == 0 {
			return m.value
		}
	}
	return nil
}

// parseSteps returns the exact reading of a path; nil: it has none.
func parseSteps(text string) (steps []string) {
	for rest := text; rest != ""; {
		var dotted bool
		if rest, dotted = strings.CutPrefix(rest, "."); rest == "" || !dotted && steps != nil && rest[0] != '[' {
			return nil
		}
		inner, bracket := strings.CutPrefix(rest, "[")
		step, after, ok := cutStep(inner, bracket)
		if !ok {
			return nil
		}
		if rest = after; bracket {
			if rest, ok = strings.CutPrefix(rest, "]"); !ok {
				return nil
			}
		}
		steps = append(steps, step)
	}
	return steps
}

// cutStep reads a name in quotes, an index in brackets, or a bare name.
func cutStep(text string, bracket bool) (step, rest string, ok bool) {
	if strings.HasPrefix(text, `"`) {
		end := stringEnd([]byte(text), 0)
		if end < 0 {
			return "", "", false
		}
		return string(AppendUnquoted(nil, []byte(text[:end]))), text[end:], true
	}
	var name []byte
	i := 0
	for ; i < len(text) && strings.IndexByte(`.[]"`, text[i]) < 0; i++ {
		if text[i] == '\\' && i+1 < len(text) {
			i++
		}
		name = append(name, text[i])
	}
	_, err := strconv.Atoi(string(name))
	return string(name), text[i:], i > 0 && (!bracket || err == nil)
}
