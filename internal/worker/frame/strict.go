package frame

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
)

// checkStrictJSON checks a line of JSON that a program in `mode: frame` has printed in response to a record. It rejects three
// mistakes that encoding/json would silently accept:
//
//   - half of a UTF-16 surrogate pair, which would become U+FFFD;
//   - a duplicate key;
//   - a key that matches one of responseKeys only when case is ignored.
//
// text must be one valid object in UTF-8 that has already been decoded into a response. The only object nested in it is
// therefore the value of "header".
func checkStrictJSON(text []byte) error {
	seenKeys := [2]map[string]bool{{}, {}} // the keys seen so far at each depth: in the response itself, and in its "header"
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
			quoted := rawjson.FirstValue(text[i:]) // the entire string, with its quotes
			i += len(quoted) - 1
			if !bytes.Equal(jsonl.FixUnicode(quoted), quoted) { // FixUnicode replaces unpaired surrogates
				return errors.New("it has half of a surrogate pair, which is not valid UTF-8: such bytes go into body64")
			}
			if !isKey {
				continue
			}
			var key string
			_ = json.Unmarshal(quoted, &key) // cannot fail, because text is valid JSON
			switch {
			case depth == 1 && !slices.Contains(responseKeys, key):
				return fmt.Errorf("unknown field %s", quoted)
			case seenKeys[depth-1][key]:
				return fmt.Errorf("the key %s is duplicated", quoted)
			}
			seenKeys[depth-1][key] = true
		}
	}
	return nil
}

// responseKeys lists the JSON field names of response.
var responseKeys = []string{
	"id", "body", "body64", "key", "header", "port", "done", "drop", "error", "retry", "poison", "split", "concurrent", "bug",
}
