package docmerge

// Python's json writes NaN and Infinity, which are not JSON. A Python function gets such a document as it is. In the merged
// document they become null, as they do in the function's own results.

import (
	"bytes"
	"regexp"

	"weir/internal/base/jsonl"
)

// nonFinitePattern also matches strings, so that it finds nothing inside them.
var nonFinitePattern = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|NaN|-?Infinity`)

// nonFiniteToNull returns text with null instead of each NaN and Infinity.
func nonFiniteToNull(text []byte) []byte {
	if !bytes.Contains(text, []byte("NaN")) && !bytes.Contains(text, []byte("Infinity")) {
		return text
	}
	return nonFinitePattern.ReplaceAllFunc(text, func(token []byte) []byte {
		if token[0] == '"' {
			return token
		}
		return []byte("null")
	})
}

// splitNonFiniteObjects returns body if it is one object, or else its lines. ok is false unless those are objects or blank.
func splitNonFiniteObjects(body []byte) (texts [][]byte, ok bool) {
	isObject := func(text []byte) bool {
		return bytes.HasPrefix(text, []byte("{")) && jsonl.Valid(nonFiniteToNull(text))
	}
	if whole := bytes.TrimSpace(body); isObject(whole) {
		return [][]byte{whole}, true
	}
	for line := range bytes.Lines(body) {
		if line = bytes.TrimSpace(line); isObject(line) {
			texts = append(texts, line)
		} else if len(line) > 0 {
			return nil, false
		}
	}
	return texts, true
}

// Normalize returns a document as a merge would emit it without any change.
func Normalize(document []byte) []byte {
	var fields jsonObject
	fields.AddMembers(nonFiniteToNull(jsonl.Trim(document)))
	return fields.Encode()
}
