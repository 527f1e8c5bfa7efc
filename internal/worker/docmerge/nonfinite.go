package docmerge

// Python's json writes NaN and Infinity, which are not JSON. A Python function gets such a document as it is. In the merged
// document they become buffers, as they do in the function's own results.

import (
	"bytes"
	"maps"
	"regexp"
	"slices"

	"weir/internal/base/jsonl"
	"weir/internal/record/docbuffer"
)

// nonFinitePattern also matches strings, so that it finds nothing inside them.
var nonFinitePattern = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|NaN|-?Infinity`)

var (
	nonFiniteByToken = map[string]docbuffer.Buffer{"NaN": docbuffer.NonFiniteNumber("NaN"),
		"Infinity": docbuffer.NonFiniteNumber("Infinity"), "-Infinity": docbuffer.NonFiniteNumber("-Infinity")}
	// nonFiniteNumbers has the buffers to which referToNonFinite refers.
	nonFiniteNumbers = docbuffer.NewSet(slices.Collect(maps.Values(nonFiniteByToken))...)
)

// referToNonFinite returns text with a reference instead of each NaN and Infinity.
func referToNonFinite(text []byte) []byte {
	if !bytes.Contains(text, []byte("NaN")) && !bytes.Contains(text, []byte("Infinity")) {
		return text
	}
	return nonFinitePattern.ReplaceAllFunc(text, func(token []byte) []byte {
		if token[0] == '"' {
			return token
		}
		number := nonFiniteByToken[string(token)]
		return number.AppendReference(nil)
	})
}

// splitNonFiniteObjects returns body if it is one object, or else its lines. ok is false unless those are objects or blank.
func splitNonFiniteObjects(body []byte) (texts [][]byte, ok bool) {
	isObject := func(text []byte) bool {
		return bytes.HasPrefix(text, []byte("{")) && jsonl.Valid(referToNonFinite(text))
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
	fields.AddMembers(referToNonFinite(jsonl.Trim(document)))
	return fields.Encode()
}
