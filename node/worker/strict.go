package worker

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
)

// strict finds what encoding/json would change silently in a JSON object: half of a surrogate pair, which becomes U+FFFD, a
// key that is there twice, and a key that differs from ours in upper and lower case. The text must be one valid object
// in UTF-8.
func strict(text []byte) error {
	keys := [2]map[string]bool{{}, {}} // of the object itself, and of the one within it (header)
	depth, isKey := 0, false
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '{':
			depth++
			clear(keys[depth-1])
			isKey = true
		case '}':
			depth--
			isKey = false
		case ',':
			isKey = depth > 0
		case ':':
			isKey = false
		case '"':
			s := fieldpath.FirstValue(text[i:])
			i += len(s) - 1
			if !bytes.Equal(jsonl.FixUnicode(s), s) {
				return errors.New("it has half of a surrogate pair, which is no UTF-8: such bytes go into body64")
			}
			if !isKey {
				continue
			}
			var key string
			_ = json.Unmarshal(s, &key) // it is a string
			switch {
			case depth == 1 && !slices.Contains(answerKeys, key):
				return fmt.Errorf("unknown field %s", s)
			case keys[depth-1][key]:
				return fmt.Errorf("the key %s is there twice", s)
			}
			keys[depth-1][key] = true
		}
	}
	return nil
}

// answerKeys are those of answer.
var answerKeys = []string{"id", "body", "body64", "key", "header", "port", "done", "error", "retry", "poison"}
