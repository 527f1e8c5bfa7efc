package jsonl

import (
	"encoding/json"
	"errors"
	"regexp"
	"strings"
)

// MaxPathBytes is the length of the longest Path.
const MaxPathBytes = 1 << 10

// A Path selects values of a document, as .Records[] does in jq. The empty one selects the document.
type Path []step

type step struct {
	key      string
	all      bool   // It selects each element or member, and has no key.
	optional bool   // A document may lack it.
	written  string // the path up to and with this step
}

var stepSyntax = regexp.MustCompile(`^(?:\.?\[\]|\.([\pL_][\pL\d_]*)|\.("(?:[^"\\]|\\.)*")|\.?\[("(?:[^"\\]|\\.)*")\])(\?)?`)

// ParsePath reads a path in the syntax of jq: names, names in quotes and [], each perhaps with a question mark.
func ParsePath(text string) (Path, error) {
	wrong := errors.New(`write a path of names and [], such as '.', '.[]' or '.Records[]', and leave the rest to a jq step`)
	if text == "." {
		return nil, nil
	}
	if !strings.HasPrefix(text, ".") || len(text) > MaxPathBytes {
		return nil, wrong
	}
	var path Path
	for at := 0; at < len(text); {
		m := stepSyntax.FindStringSubmatch(text[at:])
		if m == nil {
			return nil, wrong
		}
		at += len(m[0])
		quoted := m[2] + m[3]
		s := step{key: m[1], all: m[1]+quoted == "", optional: m[4] != "", written: text[:at]}
		if quoted != "" && json.Unmarshal([]byte(quoted), &s.key) != nil {
			return nil, wrong
		}
		path = append(path, s)
	}
	return path, nil
}

// selects reports whether the step names a key, which is given with its quotes.
func (s step) selects(quoted []byte) bool {
	var key string
	return json.Unmarshal(quoted, &key) == nil && key == s.key
}
