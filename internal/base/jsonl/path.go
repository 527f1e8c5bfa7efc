package jsonl

import (
	"encoding/json"
	"errors"
	"regexp"
	"strings"
)

// MaxPathBytes is the maximum length of a Path's text.
const MaxPathBytes = 1 << 10

// A Path selects values within a JSON document, as .Records[] does in jq. It is used to turn a large document into one
// line per selected value. The empty Path selects the document itself.
type Path []pathStep

// pathStep is one component of a Path, such as .Records or [].
type pathStep struct {
	key        string
	isWildcard bool   // The step is [], which selects every element or member. key is unused.
	optional   bool   // The step ends in "?", so a document may lack it.
	pathPrefix string // the text of the path up to and including this step, for error messages
}

// stepRegexp matches the first step of a path's text: [], .name, ."name" or ["name"], optionally followed by "?".
var stepRegexp = regexp.MustCompile(`^(?:\.?\[\]|\.([\pL_][\pL\d_]*)|\.("(?:[^"\\]|\\.)*")|\.?\[("(?:[^"\\]|\\.)*")\])(\?)?`)

// ParsePath parses a path in jq syntax. It supports names, quoted names and [], each with an optional question mark.
func ParsePath(text string) (Path, error) {
	errSyntax := errors.New(`write a path of names and [], such as '.', '.[]' or '.Records[]', and leave the rest to a jq step`)
	if text == "." {
		return nil, nil
	}
	if !strings.HasPrefix(text, ".") || len(text) > MaxPathBytes {
		return nil, errSyntax
	}
	var path Path
	for offset := 0; offset < len(text); {
		// The groups are a bare name, a quoted name after a dot, a quoted name in brackets, and the question mark.
		m := stepRegexp.FindStringSubmatch(text[offset:])
		if m == nil {
			return nil, errSyntax
		}
		offset += len(m[0])
		quoted := m[2] + m[3]
		s := pathStep{key: m[1], isWildcard: m[1]+quoted == "", optional: m[4] != "", pathPrefix: text[:offset]}
		if quoted != "" && json.Unmarshal([]byte(quoted), &s.key) != nil {
			return nil, errSyntax
		}
		path = append(path, s)
	}
	return path, nil
}

// matchesKey reports whether the step's key equals quoted, an object key that is given as a JSON string with its quotes.
func (s pathStep) matchesKey(quoted []byte) bool {
	var key string
	return json.Unmarshal(quoted, &key) == nil && key == s.key
}
