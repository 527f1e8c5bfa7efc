package worker

import (
	"fmt"
	"strings"
	"testing"

	"weir/stream"
)

func TestMerge(t *testing.T) {
	object, fail, lines := MergeConfig{Object: true}, MergeConfig{Object: true, Conflict: true}, MergeConfig{Object: true, Lines: true}
	for _, tc := range []struct {
		cfg   MergeConfig
		parts []string // bodies of the roles a, b, c
		want  string
	}{
		{object, []string{`{"id":1,"x":0.10}`, `{"y":12345678901234567890,"id":2}`}, `{"id":2,"x":0.10,"y":12345678901234567890}`},
		{object, []string{`{}`, ` {"a\u0062": [1, 2]} `, `{"ab": null}`}, `{"ab":null}`},
		{object, []string{"{\n  \"a\": {\n \"b\": 1}\n}"}, `{"a":{"b":1}}`},
		{object, []string{`{"a":1}`, `[1]`}, `role b gave no JSON object: "[1]"`},
		{object, []string{`{"a":1`}, `role a gave no JSON object: "{\"a\":1"`},
		{fail, []string{`{"a":1,"b":2}`, `{"a":1}`}, `{"a":1,"b":2}`},
		{fail, []string{`{"a":1,"b":2}`, `{"a":1}`, `{"b":3}`}, `roles a and c gave two values of "b": 2 and 3`},
		{MergeConfig{Array: true}, []string{`{"a":1}`, ` "b" `, `1.0`}, `[{"a":1},"b",1.0]`},
		{MergeConfig{Array: true}, []string{`1`, `b`}, `role b gave no JSON value: "b"`},
		{fail, []string{`{"a": {"x": 1, "y": 2}}`, `{"a":{"y":2,"x":1}}`}, `{"a":{"y":2,"x":1}}`},
		{MergeConfig{Array: true}, []string{strings.Repeat("[", 16<<20)}, `role a gave no JSON value: "` + strings.Repeat("[", 80) + `"`},
		{object, []string{"\ufeff{\"a\":1}\r", "{\"b\":1}\n\n{\"c\":1}"}, `{"a":1,"b":1,"c":1}`},
		{object, []string{"{\"b\":1}\n{\"b\":2}"}, `role a gave 2 documents as one record, with several values of "b": use merge: array, or ` + apartHint},
		{MergeConfig{Array: true}, []string{"\ufeff1\r", "[\n2]\n3"}, `[1,[2],3]`},
		{lines, []string{"\n{\"a\":1}\r\n\r", "\n{\"b\":1}\n"}, `{"a":1,"b":1}`},
		{lines, []string{"{\"a\":1}\n\n{\"a\":2}", "{\"b\":1}\n{\"b\":2}"}, "{\"a\":1,\"b\":1}\n{\"a\":2,\"b\":2}"},
		{MergeConfig{Sep: "\n"}, []string{"a\nb", "c"}, "a\nb\nc"},
		{MergeConfig{Sep: "; ", Lines: true}, []string{"a\nb", "c\nd"}, "a; c\nb; d"},
		{lines, []string{"{\"a\":1}\n{\"a\":2}", "{\"b\":1}\n{\"b\":2}"}, "{\"a\":1,\"b\":1}\n{\"a\":2,\"b\":2}"},
		{lines, []string{"{}\n{}", "{}\nno"}, `line 2: role b gave no JSON object: "no"`},
		{lines, []string{"{}\n{}", "{}"}, "role a gave 2 lines of a block and role b 1: " +
			"they must answer each line by one, or set records: line at the tap"},
	} {
		var parts []stream.Record
		for i, body := range tc.parts {
			parts = append(parts, stream.Record{From: string(rune('a' + i)), Out: stream.Out{Body: []byte(body)}})
		}
		out, _, err := tc.cfg.merge(parts, nil)
		got := string(out.Body)
		if err != nil {
			got = err.Error()
		}
		if got != tc.want {
			t.Errorf("%+v of %.80q:\ngot  %s\nwant %s", tc.cfg, tc.parts, got, tc.want)
		}
	}
}

// A merged record has all headers of its parts, and is a whole file if they are.
func TestMergeHeaders(t *testing.T) {
	part := func(key string, header map[string]string) stream.Record {
		return stream.Record{Out: stream.Out{Key: []byte(key), Header: header}}
	}
	first := map[string]string{stream.HeaderRecord: stream.RecordFile, "name": "a"}
	out, _, _ := MergeConfig{}.merge([]stream.Record{part("k", first), part("l", map[string]string{"name": "b"})}, nil)
	if got := fmt.Sprintf("%s %v", out.Key, out.Header); got != "k map[name:b weir-record:file]" || first["name"] != "a" {
		t.Errorf("it has %s; the part has %v", got, first)
	}
}
