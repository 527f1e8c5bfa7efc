// Package fieldpath looks up fields in a record's JSON text by path, without decoding the record. A pipeline file names
// fields in many places, such as the key of an edge, a column of a sink, or a placeholder in a URL. All of them use this
// package, so that a name means the same field everywhere. Its file missing.go counts the lines that lack a field. The
// package starts no goroutines.
//
// A path is resolved in up to two ways:
//
//  1. As a dotted path. A member whose name is the entire path wins, even if its value is null. Otherwise the text
//     before the first dot names a member or an array index, and the rest is resolved within that value. So a.b finds
//     both {"a.b":1} and {"a":{"b":1}}.
//  2. As a jq path, if the first way finds nothing and the path has a leading dot, quotes, brackets or backslashes.
//     ."a.b", .["a b"] and .a[0] each name exactly one location. The leading dot is optional, and a\.b means ."a.b".
//
// If an object repeats a member name, the last one wins, as in jq.
package fieldpath

import (
	"bytes"
	"strconv"
	"strings"

	"weir/internal/base/rawjson"
)

const byteOrderMark = "\xef\xbb\xbf"

// TrimLine removes a leading byte order mark and a trailing CR from line, since neither is data.
func TrimLine(line []byte) []byte {
	return bytes.TrimSuffix(bytes.TrimPrefix(line, []byte(byteOrderMark)), []byte("\r"))
}

// IsBlank reports whether a line contains nothing but a byte order mark and white space.
func IsBlank(line []byte) bool {
	line = TrimLine(line)
	return rawjson.SkipWhitespace(line, 0) == len(line)
}

// Path names a field of a JSON value. It is safe for concurrent use.
type Path struct {
	text       string
	jqSegments []string // member names and array indices if text is a jq path, otherwise nil
}

// Parse parses a path. It cannot fail, because any text can be the name of a member.
func Parse(text string) Path {
	if !strings.HasPrefix(text, ".") && !strings.ContainsAny(text, `"[\`) {
		return Path{text: text}
	}
	return Path{text, parseJQSegments(text)}
}

// String returns the path as it was written.
func (p Path) String() string { return p.text }

// IsPlainName reports whether the path can only mean the top-level member with exactly that name.
func (p Path) IsPlainName() bool { return p.jqSegments == nil && !strings.Contains(p.text, ".") }

// IsLikelyTypo reports whether the path is more likely a mistake than a name: it has an empty component, or an
// unbalanced quote or bracket.
func (p Path) IsLikelyTypo() bool {
	return p.jqSegments == nil && (strings.Contains("."+p.text+".", "..") ||
		strings.Count(p.text, `"`)%2 == 1 || strings.Count(p.text, "[") != strings.Count(p.text, "]"))
}

// Find returns the JSON text of the field as a subslice of line, or nil if the field is missing or null. It does not
// validate the line.
func (p Path) Find(line []byte) []byte {
	value := p.FindRaw(line)
	if len(value) == 0 || value[0] == 'n' { // Only null begins with n.
		return nil
	}
	return value
}

// FindRaw is like Find, but returns the text "null" for a null field, and nil only for a missing one.
func (p Path) FindRaw(line []byte) []byte {
	line = TrimLine(line)
	line = line[rawjson.SkipWhitespace(line, 0):]
	value := findDotted(line, p.text)
	if value == nil && p.jqSegments != nil {
		value = line
		for _, segment := range p.jqSegments {
			value, _ = findChildren(value, segment, segment) // findChildren looks up two names, and only one is needed here.
		}
	}
	return value
}

// findDotted resolves path as a dotted path. At each level, a member named by the entire remaining path wins.
func findDotted(value []byte, path string) []byte {
	for {
		first, rest, nested := strings.Cut(path, ".")
		exact, inner := findChildren(value, path, first)
		if exact != nil || !nested || inner == nil {
			return exact
		}
		value, path = inner, rest
	}
}

// findChildren looks up two members of an object, or two elements of an array, in a single pass: the one named
// fullPath, such as "a.b", and the one named firstName, such as "a". firstName must be a prefix of fullPath.
func findChildren(value []byte, fullPath, firstName string) (fullPathValue, firstNameValue []byte) {
	if len(value) == 0 {
		return nil, nil
	}
	if value[0] == '[' {
		if firstNameValue = arrayElement(value, firstName); fullPath == firstName {
			fullPathValue = firstNameValue
		}
		return fullPathValue, firstNameValue
	}
	for m := newMemberScanner(value); m.next(); {
		switch string(m.name) {
		case fullPath:
			fullPathValue = m.value
		case firstName:
			firstNameValue = m.value
		default:
			continue
		}
		// A later member with the same name would win. Searching the remaining text for the name is much faster than parsing it.
		// firstName is a prefix of fullPath, so one search covers both. A backslash could hide the name in escape sequences.
		if rest := value[m.offset:]; !bytes.Contains(rest, []byte(firstName)) && bytes.IndexByte(rest, '\\') < 0 {
			break
		}
	}
	return fullPathValue, firstNameValue
}

// arrayElement returns the element at a decimal index, or nil. A negative index counts from the end, as in jq.
func arrayElement(array []byte, index string) []byte {
	n, err := strconv.Atoi(index)
	if err != nil {
		return nil
	}
	if n < 0 {
		for m := newMemberScanner(array); m.next(); {
			n++
		}
	}
	for m := newMemberScanner(array); n >= 0 && m.next(); n-- {
		if n == 0 {
			return m.value
		}
	}
	return nil
}

// parseJQSegments splits a jq path into its member names and array indices. It returns nil if text is not a jq path.
func parseJQSegments(text string) (segments []string) {
	for rest := text; rest != ""; {
		var dotted bool
		if rest, dotted = strings.CutPrefix(rest, "."); rest == "" || !dotted && segments != nil && rest[0] != '[' {
			return nil
		}
		inner, inBracket := strings.CutPrefix(rest, "[")
		segment, after, ok := parseJQSegment(inner, inBracket)
		if !ok {
			return nil
		}
		if rest = after; inBracket {
			if rest, ok = strings.CutPrefix(rest, "]"); !ok {
				return nil
			}
		}
		segments = append(segments, segment)
	}
	return segments
}

// parseJQSegment parses the quoted name, bracketed index or bare name at the start of text. inBracket means that the
// caller has just consumed an opening bracket.
func parseJQSegment(text string, inBracket bool) (segment, rest string, ok bool) {
	if strings.HasPrefix(text, `"`) {
		end := rawjson.StringEnd([]byte(text), 0)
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
	return string(name), text[i:], i > 0 && (!inBracket || err == nil)
}

// Within reports whether the path may select the top-level member name, or something inside it.
func (p Path) Within(name string) bool {
	return strings.HasPrefix(p.text+".", name+".") || len(p.jqSegments) > 0 && p.jqSegments[0] == name
}
