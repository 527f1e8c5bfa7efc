package docbuffer

// A step, a program or an endpoint gets JSON for typed values, and may pass it on. This file gives such values their types back.

import (
	"bytes"
	"iter"

	"weir/internal/base/rawjson"
)

// leaf is a scalar of some JSON text, or the name of a member.
type leaf struct {
	start, end int
	isName     bool
	// name is that of the innermost member which contains the leaf, without its quotes and its type. It is empty outside of any member.
	name []byte
}

// leavesOf returns the leaves of one or more JSON values.
func leavesOf(text []byte) iter.Seq[leaf] {
	return func(yield func(leaf) bool) {
		outerNames, name := append(make([][]byte, 0, 8), nil), []byte(nil) // one for each open container, after that of the top
		for i := 0; i < len(text); i++ {
			switch c := text[i]; {
			case c == '{', c == '[':
				outerNames = append(outerNames, name)
			case c == '}', c == ']':
				name, outerNames = outerNames[len(outerNames)-1], outerNames[:max(1, len(outerNames)-1)]
			case c == '"', c == '-', c-'0' <= 9, c == 't', c == 'f', c == 'n':
				l := leaf{start: i, end: rawjson.ValueEnd(text, i)}
				if l.end <= i {
					return
				}
				if next := rawjson.SkipWhitespace(text, l.end); c == '"' && next < len(text) && text[next] == ':' {
					l.isName, name = true, outerNames[len(outerNames)-1]
				}
				if l.name = name; !yield(l) {
					return
				}
				if l.isName {
					quoted := StripTypes(text[i:l.end])
					name = bytes.TrimSuffix(bytes.TrimPrefix(quoted, []byte(`"`)), []byte(`"`))
				}
				i = l.end - 1
			}
		}
	}
}

// stringsStartingWith returns the offsets of each JSON string in text that starts with prefix, which includes the quote.
func stringsStartingWith(text, prefix []byte) iter.Seq2[int, int] {
	return func(yield func(start, end int) bool) {
		for end := 0; end < len(text); {
			n := bytes.Index(text[end+1:], prefix[1:]) // A search for the quote would stop far more often.
			start := end + n
			if n < 0 {
				return
			}
			if text[start] != '"' {
				end = start + len(prefix)
			} else if end = rawjson.StringEnd(text, start); end < 0 || !yield(start, end) {
				return
			}
		}
	}
}

// StripTypes is Set.Untyped for text whose set is unknown. Outside text may thus pass for a reference, so the result is only for
// messages, sizes and comparisons.
func StripTypes(text []byte) []byte {
	var result []byte
	copied := 0
	for start, end := range stringsStartingWith(text, []byte(typedPrefix)) {
		if textSeparator(text[start:end]) >= 0 {
			result, copied = parseValue(text[start:end]).AppendJSON(append(result, text[copied:start]...)), end
		}
	}
	if copied == 0 {
		return text
	}
	return append(result, text[copied:]...)
}

// Exceeds reports whether text has more than limit bytes, even without its types. An emitter checks that again, with the set.
func Exceeds(text []byte, limit int) bool { return len(text) > limit && len(StripTypes(text)) > limit }

// RestoreTypes returns output, which was computed from the JSON of original. Where it has a value of original under the same name, at
// any depth, it gets that value's reference. The result may be output.
//
// sources has each name that a filter sets, with the names from which it may copy the value. Any other new name was itself computed,
// as by with_entries, so a string may come from any field. sources is nil without a filter.
func (s *Set) RestoreTypes(output, original []byte, sources map[string][]string) []byte {
	if !s.HasTypedValues() {
		return output
	}
	const anyName = `"` // no name can be this
	type place struct {
		name, json string
		isName     bool
	}
	references := make(map[place][]byte)
	for l := range leavesOf(original) {
		if v, isTyped := s.TypedValue(original[l.start:l.end]); isTyped {
			json := string(v.AppendJSON(nil))
			if references[place{string(l.name), json, l.isName}] = original[l.start:l.end]; v.IsString && sources != nil {
				references[place{anyName, json, l.isName}] = original[l.start:l.end]
			}
		}
	}
	if len(references) == 0 {
		return output
	}
	for l := range leavesOf(original) { // JSON that is also there without a type could be either.
		delete(references, place{string(l.name), string(original[l.start:l.end]), l.isName})
		delete(references, place{anyName, string(original[l.start:l.end]), l.isName})
	}
	var result []byte
	copied := 0
	for l := range leavesOf(output) {
		names, isSet := sources[string(l.name)]
		if !isSet {
			names = []string{anyName}
		}
		reference := references[place{string(l.name), string(output[l.start:l.end]), l.isName}]
		for i := 0; reference == nil && i < len(names); i++ {
			reference = references[place{names[i], string(output[l.start:l.end]), l.isName}]
		}
		if reference != nil {
			result, copied = append(append(result, output[copied:l.start]...), reference...), l.end
		}
	}
	return append(result, output[copied:]...)
}
