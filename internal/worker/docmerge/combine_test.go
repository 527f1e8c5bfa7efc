package docmerge

import (
	"fmt"
	"strings"
	"testing"

	"weir/stream"
)

func TestMerge(t *testing.T) {
	object, fail, lines := combiner{Object: true}, combiner{Object: true, Conflict: true}, combiner{Object: true, Lines: true}
	for _, tc := range []struct {
		cfg   combiner
		parts []string // bodies from the roles a, b and c
		want  string
	}{
		{object, []string{`{"id":1,"x":0.10}`, `{"y":12345678901234567890,"id":2}`}, `{"id":2,"x":0.10,"y":12345678901234567890}`},
		{object, []string{`{}`, ` {"a\u0062": [1, 2]} `, `{"ab": null}`}, `{"ab":null}`},
		{object, []string{"{\n  \"a\": {\n \"b\": 1}\n}"}, `{"a":{"b":1}}`},
		{object, []string{`{"a":1}`, `[1]`}, `role b gave no JSON object: "[1]"`},
		{object, []string{`{"a":1`}, `role a gave no JSON object: "{\"a\":1"`},
		{fail, []string{`{"a":1,"b":2}`, `{"a":1}`}, `{"a":1,"b":2}`},
		{fail, []string{`{"a":1,"b":2}`, `{"a":1}`, `{"b":3}`}, `roles a and c gave two values of "b": 2 and 3`},
		{combiner{Array: true}, []string{`{"a":1}`, ` "b" `, `1.0`}, `[{"a":1},"b",1.0]`},
		{combiner{Array: true}, []string{`1`, `b`}, `role b gave no JSON value: "b"`},
		{fail, []string{`{"a": {"x": 1, "y": 2}}`, `{"a":{"y":2,"x":1}}`}, `{"a":{"y":2,"x":1}}`},
		{combiner{Array: true}, []string{strings.Repeat("[", 16<<20)}, `role a gave no JSON value: "` + strings.Repeat("[", 80) + `"`},
		{object, []string{"\ufeff{\"a\":1}\r", "{\"b\":1}\n\n{\"c\":1}"}, `{"a":1,"b":1,"c":1}`},
		{object, []string{"{\"b\":1}\n{\"b\":2}"}, `role a gave 2 documents as one record, with several values of "b": use merge: array, or ` + splitDocumentsHint},
		{combiner{Array: true}, []string{"\ufeff1\r", "[\n2]\n3"}, `[1,[2],3]`},
		{lines, []string{"\n{\"a\":1}\r\n\r", "\n{\"b\":1}\n"}, `{"a":1,"b":1}`},
		{lines, []string{"{\"a\":1}\n\n{\"a\":2}", "{\"b\":1}\n{\"b\":2}"}, "{\"a\":1,\"b\":1}\n{\"a\":2,\"b\":2}"},
		{combiner{Sep: "\n"}, []string{"a\nb", "c"}, "a\nb\nc"},
		{combiner{Sep: "; ", Lines: true}, []string{"a\nb", "c\nd"}, "a; c\nb; d"},
		{lines, []string{"{\"a\":1}\n{\"a\":2}", "{\"b\":1}\n{\"b\":2}"}, "{\"a\":1,\"b\":1}\n{\"a\":2,\"b\":2}"},
		{lines, []string{"{}\n{}", "{}\nno"}, `line 2: role b gave no JSON object: "no"`},
		{lines, []string{"{}\n{}", "{}"}, "role a gave 2 lines of a block and role b 1: " +
			"they must emit one line per input line, or set records: line at the tap"},
	} {
		var parts []stream.Record
		for i, body := range tc.parts {
			parts = append(parts, stream.Record{From: string(rune('a' + i)), Out: stream.Out{Body: []byte(body)}})
		}
		out, _, err := combineParts(tc.cfg, parts, nil)
		got := string(out.Body)
		if err != nil {
			got = err.Error()
		}
		if got != tc.want {
			t.Errorf("%+v of %.80q:\ngot  %s\nwant %s", tc.cfg, tc.parts, got, tc.want)
		}
	}
}

// A merged record has the headers of all its parts, and is a file if they are.
func TestMergeHeaders(t *testing.T) {
	part := func(key string, header map[string]string) stream.Record {
		return stream.Record{Out: stream.Out{Key: []byte(key), Header: header}}
	}
	first := map[string]string{stream.HeaderRecord: stream.RecordFile, "name": "a"}
	out, _, _ := combineParts(combiner{}, []stream.Record{part("k", first), part("l", map[string]string{"name": "b"})}, nil)
	if got := fmt.Sprintf("%s %v", out.Key, out.Header); got != "k map[name:b weir-record:file]" || first["name"] != "a" {
		t.Errorf("it has %s; the part has %v", got, first)
	}
}

// fakeFork implements forkInfo for a fork that sent a block. Each role is one branch.
type fakeFork struct {
	stream.Annotator
	lines, nonBlank int
}

func (f fakeFork) ForkLines() (int, int) { return f.lines, f.nonBlank }

func (fakeFork) Branch(int) int { return 0 }

// A merge of blocks never combines lines that came from different input lines.
func TestMergeAlignsLinesWithForkedBlock(t *testing.T) {
	for _, tc := range []struct {
		name          string
		lines, filled int
		parts         string // each starts with the name of its role
		want          string
	}{
		{"a blank answer and a dropped line", 3, 3, "a\n2\n3 b1\n3", "role b gave 2 lines for a block of 3"},
		{"the same, and a blank in the input", 4, 3, "a\n\n2\n3 b1\n3", "role a gave 2 lines for a block of 3"},
		{"each drops another line", 3, 3, "a2\n3 b1\n3", "role a gave 2 lines for a block of 3"},
		{"one skips a blank of the input", 3, 2, "a1\n\n3 b1\n3", "[1,1]\n[3,3]"},
		{"answers of several records", 2, 2, "a1 a2 b1 b2", "[1,1]\n[2,2]"},
		{"two whole answers", 2, 2, "a1\n2 a1\n2 b1\n2", "[1,1,1]\n[2,2,2]"},
	} {
		var parts []stream.Record
		for p := range strings.SplitSeq(tc.parts, " ") {
			parts = append(parts, stream.Record{From: p[:1], Out: stream.Out{Body: []byte(p[1:])}})
		}
		out, _, err := combineParts(combiner{Array: true, Lines: true}, parts, fakeFork{lines: tc.lines, nonBlank: tc.filled})
		got := string(out.Body)
		if err != nil {
			got, _, _ = strings.Cut(err.Error(), ":")
		}
		if got != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}
