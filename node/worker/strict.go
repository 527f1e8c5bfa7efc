package worker

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf16"
)

// strict finds what encoding/json would change silently in a JSON object: half of a surrogate pair, which becomes U+FFFD, a
// key that is there twice, and a key that differs from ours in upper and lower case. The text must be one valid object.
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
			n := stringEnd(text[i:])
			s := text[i : i+n]
			i += n - 1
			if err := halves(s); err != nil {
				return err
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

// stringEnd is the length of the JSON string that a text begins with, its quotes included.
func stringEnd(text []byte) int {
	for i := 1; ; i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
}

// halves refuses half of a surrogate pair: JSON can write it, UTF-8 cannot.
func halves(s []byte) error {
	for i := bytes.IndexByte(s, '\\'); i >= 0 && i < len(s); i++ {
		if s[i] != '\\' {
			continue
		}
		if i++; s[i] != 'u' {
			continue
		}
		first := unit(s[i+1:])
		i += 4
		if !utf16.IsSurrogate(first) {
			continue
		}
		if !bytes.HasPrefix(s[i+1:], []byte(`\u`)) || utf16.DecodeRune(first, unit(s[i+3:])) == '\uFFFD' {
			return errors.New("it has half of a surrogate pair, which is no UTF-8: such bytes go into body64")
		}
		i += 6
	}
	return nil
}

// unit is the UTF-16 code unit that four hex digits are.
func unit(hex []byte) rune {
	n, _ := strconv.ParseUint(string(hex[:4]), 16, 16)
	return rune(n)
}
