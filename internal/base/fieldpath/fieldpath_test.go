package fieldpath

import (
	"bytes"
	"encoding/json"
	"testing"
)

var findCases = []struct{ path, line, want string }{
	{"a", "\ufeff {\"a\" : 1 }\r", "1"},
	{"a", `{"b":{"a":1},"c":"\"a\":2\\","a":3}`, "3"},
	{"a", `{"a":1,"a":2}`, "2"},
	{"a", `{"a":1,"\u0061":2}`, "2"},
	{"a", `{"a":1,"b":`, "1"},
	{"a", `{"a":null}`, ""},
	{"a", `x {"a":1}`, ""},
	{"a", ``, ""},
	{"a.b", `{"a":{"b":[1, "]"]}}`, `[1, "]"]`},
	{"a.b", `{"a.b":1}`, "1"},
	{"a.b", `{"a":{"b":1},"a.b":2}`, "2"},
	{"a.b", `{"a.b":null,"a":{"b":1}}`, ""},
	{"a.b", `{"a":{"b":1},"a":{}}`, ""},
	{"a.b", `{"a":"b"}`, ""},
	{"a.1.b", `{"a":[0,{"b":2}]}`, "2"},
	{"a.2", `{"a":[0,1]}`, ""},
	{"0", `[7]`, "7"},
	{".a[-1]", `{"a":[0,1]}`, "1"},
	{".a[-3]", `{"a":[0,1]}`, ""},
	{".a.b", `{"a.b":1,"a":{"b":2}}`, "2"},
	{`a\.b`, `{"a":{"b":2},"a.b":1}`, "1"},
	{`."a.b".c`, `{"a.b":{"c":1}}`, "1"},
	{`"a.b"`, `{"a.b":1}`, "1"},
	{`.["a b"]["*#|?\""]`, `{"a b":{"x":0,"*#|?\"":1}}`, "1"},
	{"@this", `{"@this":1}`, "1"},
	{"a*", `{"ab":1}`, ""},
	{"größe in m", `{"gr\u00f6\u00dfe in m":1}`, "1"},
	{"a[0]", `{"a":[2],"a[0]":1}`, "1"},
	{".a", `{".a":1}`, "1"},
}

func TestFind(t *testing.T) {
	for _, c := range findCases {
		if got := Parse(c.path).Find([]byte(c.line)); string(got) != c.want {
			t.Errorf("%s of %s is %q, want %q", c.path, c.line, got, c.want)
		}
	}
}

// FuzzFind checks that no input causes a panic, and that in a valid object a quoted name finds the same member as
// encoding/json.
func FuzzFind(f *testing.F) {
	for _, c := range findCases {
		for end := range len(c.line) + 1 {
			f.Add(c.path[:min(end, len(c.path))], []byte(c.line[:end]))
		}
	}
	f.Fuzz(func(t *testing.T, path string, line []byte) {
		AppendCanonicalKey(nil, Parse(path).Find(line))
		SuggestPath(path, line)
		var object map[string]json.RawMessage
		if !bytes.Equal(bytes.ToValidUTF8(line, nil), line) || json.Unmarshal(line, &object) != nil {
			return
		}
		for name, want := range object {
			got := Parse(name).Find(line)
			if string(want) != "null" && !bytes.Equal(got, want) {
				t.Errorf("%q of %s is %s, want %s", name, line, got, want)
			}
			var text string
			if json.Unmarshal(want, &text) == nil && string(AppendUnquoted(nil, got)) != text {
				t.Errorf("the text of %s is %q", want, AppendUnquoted(nil, got))
			}
		}
	})
}

func TestEqualValuesHaveSameCanonicalKey(t *testing.T) {
	for want, values := range map[string][]string{
		"A/😀\n":                {`"A/😀\n"`, `"\u0041\/\ud83d\ude00\u000a"`},
		"100":                  {"100", "100.0", "1e2"},
		"0":                    {"0", "-0", "-0.0"},
		"0.5":                  {"0.50", "5E-1"},
		"12345678901234567891": {"12345678901234567891"},
		"true":                 {"true"},
		`{"a":[1,"A"],"b":{}}`: {`{"a":[1,"A"],"b":{}}`, `{ "b":1, "b": { }, "a": [1.0, "\u0041"] }`},
	} {
		for _, value := range values {
			if got := AppendCanonicalKey(nil, []byte(value)); string(got) != want {
				t.Errorf("the key of %s is %q, want %q", value, got, want)
			}
		}
	}
}

func TestSuggestPath(t *testing.T) {
	line := []byte(`{"User ID":1,"service.name":"x","http":{"Status":200},"gone":null}`)
	for path, want := range map[string]string{
		"user_id": `."User ID"`, ".service.name": `."service.name"`, "status": ".http.Status", "gone": "", "other": "",
	} {
		if got := SuggestPath(path, line); got != want || want != "" && Parse(got).Find(line) == nil {
			t.Errorf("near %s is %q, want %q, which must find it", path, got, want)
		}
	}
}
