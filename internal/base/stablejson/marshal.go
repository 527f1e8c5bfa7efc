package stablejson

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"strings"
)

var stringMarshaler = jsonv2.WithMarshalers(jsonv2.MarshalFunc(marshalString))

// Marshal is json.Marshal of Go 1.26.
func Marshal(v any) ([]byte, error) {
	return jsonv2.Marshal(v, json.DefaultOptionsV1(), stringMarshaler)
}

// marshalString escapes the replacement characters that stand for invalid bytes, but not those that s itself has.
func marshalString(s string) ([]byte, error) {
	const replacement = "\ufffd"
	parts := strings.Split(s, replacement)
	for i, part := range parts {
		quoted, _ := json.Marshal(part) // A string always encodes.
		parts[i] = strings.ReplaceAll(string(quoted[1:len(quoted)-1]), replacement, `\ufffd`)
	}
	return []byte(`"` + strings.Join(parts, replacement) + `"`), nil
}
