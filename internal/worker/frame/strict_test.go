package frame

import (
	"fmt"
	"strings"
	"testing"
)

// A response is either accepted byte for byte as it was written, or rejected.
func TestFrameResponsesAreExactOrRejected(t *testing.T) {
	const half = "it has half of a surrogate pair"
	for _, tc := range []struct{ text, body, err string }{
		{`{"id":1,"body":"a\u0000\ud83d\ude00\\ud800\/"}`, "a\x00😀\\ud800/", ""},
		{`{"id":1,"body":"caf\udce9"}`, "", half},
		{`{"id":1,"body":"\ud83d"}`, "", half},
		{`{"id":1,"body":"\uD83Dx"}`, "", half},
		{`{"id":1,"body":"\ud83d\ud83d"}`, "", half},
		{`{"id":1,"body":"\\\ud83d"}`, "", half},
		{`{"id":1,"error":"\udc00"}`, "", half},
		{`{"id":1,"body":"","header":{"\udc00":""}}`, "", half},
		{`{"id":1,"body":"a","body":"b"}`, "", `the key "body" is duplicated`},
		{`{"id":1,"body":"a","Body":"b"}`, "", `unknown field "Body"`},
		{`{"id":1,"body":"a","header":{"a":"1","a":"2"}}`, "", `the key "a" is duplicated`},
		{`{"id":1,"body":"a","header":{"id":"1","A":"2","a":"}{"}}`, "a", ""},
		{`{"id":9007199254740993,"body":"a"}`, "a", ""},
		{`{"id":1.5}`, "", "id has a JSON number 1.5 where an integer"},
		{`{"id":1,"body":{}}`, "", "body has a JSON object where a string is expected"},
		{`{"id":18446744073709551616}`, "", "id has a JSON number 18446744073709551616"},
	} {
		a, err := parseResponse([]byte(tc.text), nil)
		if !strings.Contains(fmt.Sprint(err), tc.err) || (err == nil) != (tc.err == "") {
			t.Errorf("%s: error %q, want %q", tc.text, fmt.Sprint(err), tc.err)
		}
		if err == nil && string(a.text) != tc.body {
			t.Errorf("%s: %q, want %q", tc.text, string(a.text), tc.body)
		}
	}
}
