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

// checkStrictJSON rejects a response that encoding/json would silently alter. It applies to a program in mode: frame,
// which responds with JSON objects. It detects half of a surrogate pair, which would become U+FFFD, a duplicate key, and
// a key that matches one of responseKeys only when case is ignored. text must be one valid object in UTF-8 that has
// already been decoded into a frameResponse.
func checkStrictJSON(text []byte) error {
	seenKeys := [2]map[string]bool{{}, {}} // keys seen in the response itself, and in its nested header object
	depth, isKey := 0, false
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '{':
			depth++
			clear(seenKeys[depth-1])
			isKey = true
		case '}':
			depth--
			isKey = false
		case ',':
			isKey = depth > 0
		case ':':
			isKey = false
		case '"':
			s := fieldpath.FirstValue(text[i:]) // the entire string, with its quotes
			i += len(s) - 1
			if !bytes.Equal(jsonl.FixUnicode(s), s) { // FixUnicode replaces unpaired surrogates
				return errors.New("it has half of a surrogate pair, which is no UTF-8: such bytes go into body64")
			}
			if !isKey {
				continue
			}
			var key string
			_ = json.Unmarshal(s, &key) // s is a valid JSON string
			switch {
			case depth == 1 && !slices.Contains(responseKeys, key):
				return fmt.Errorf("unknown field %s", s)
			case seenKeys[depth-1][key]:
				return fmt.Errorf("the key %s is there twice", s)
			}
			seenKeys[depth-1][key] = true
		}
	}
	return nil
}

// responseKeys lists the JSON field names of frameResponse.
var responseKeys = []string{"id", "body", "body64", "key", "header", "port", "done", "error", "retry", "poison"}
