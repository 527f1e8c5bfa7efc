package jsonl

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// splitInChunks feeds text to a Splitter in chunks of the given size. It returns the complete output lines, followed by
// the error.
func splitInChunks(path, text string, chunkSize, maxLineBytes int) string {
	p, err := ParsePath(path)
	s := NewSplitter(p, maxLineBytes)
	var out []byte
	for chunk := range slices.Chunk([]byte(text), chunkSize) {
		if err == nil {
			out, err = s.Append(out, chunk)
		}
	}
	if err == nil {
		out, err = s.Finish(out)
	}
	return fmt.Sprint(string(out[:bytes.LastIndexByte(out, '\n')+1]), err)
}

var splitCases = []struct{ path, text, want string }{
	{".", "\ufeff{\r\n \"a b\": [1, 2.50]\n}{}\x1e\"\\\"\" 7", `{"a b":[1,2.50]}|{}|"\""|7|<nil>`},
	{".[]", `[1,"]\\",[ ],null][] {"a":true}`, `1|"]\\"|[]|null|true|<nil>`},
	{".R[]", `{"x":{"R":[0]},"\u0052":[{"R":[1]}],"y":[2]}`, `{"R":[1]}|<nil>`},
	{`.[]."a b"["c"].[]`, `[{"a b":{"c":[1]},"d":[0]},{"a b":{"c":[2]}}]`, `1|2|<nil>`},
	{".R?[]?", `{} [[0]] {"R":null} {"R":[1]}`, `1|<nil>`},
	{".R[]", "{\"R\":[1]}\n{}", `1|has no .R in line 2`},
	{".R[]", `{"R":5}`, `has no .R[] in line 1`},
	{".[]", `[1,23`, `1|ends within`},
	{".[]", `[1,]`, `1|is not valid JSON: line 1 has an unexpected "]", at byte 3`},
	{".[]", `[1 2]`, `1|is not valid`},
	{".[]", `[NaN]`, `is not valid JSON: line 1 has an unexpected "NaN", at byte 1`},
	{".", "\"a\\\n\"", `is not valid`},
	{".[]", `[1,"12345678901234567890"]`, `1|has a JSON value of more than 20 bytes`},
	{".a?", strings.Repeat("[", maxDepth+2), "has JSON that is nested"},
	{".[0]", "", "write a path"},
	{"Records", "", "write a path"},
}

func TestSplitter(t *testing.T) {
	for _, tc := range splitCases {
		for _, size := range []int{1, 3, 100} {
			if got := strings.ReplaceAll(splitInChunks(tc.path, tc.text, size, 20), "\n", "|"); !strings.HasPrefix(got, tc.want) {
				t.Errorf("%s of %.50q in pieces of %d: %s, want %s", tc.path, tc.text, size, got, tc.want)
			}
		}
	}
}

func TestNeedsSplit(t *testing.T) {
	for want, texts := range map[bool][]string{
		true:  {"{\n}", "\ufeff\n[1,\n2]", "{}{}", "{}\r{}", "{} {\n", "{\n\"a\":1,\noops"},
		false: {"{}\n{}{}", "{} \r\n", "{\"a\":\n{}\n{}\n", "{\n{}\n", "[1] [info]", "[1] 2 ", "text"},
	} {
		for _, text := range texts {
			if needs, sure := NeedsSplit([]byte(text)); needs != want || !sure {
				t.Errorf("%q: %t, sure: %t", text, needs, sure)
			}
		}
	}
}

// FuzzSplitter checks that the result does not depend on the chunk size, and agrees with encoding/json.
func FuzzSplitter(f *testing.F) {
	for _, tc := range splitCases {
		f.Add(tc.path, tc.text[:min(len(tc.text), 100)])
	}
	f.Fuzz(func(t *testing.T, path, text string) {
		if a, b := splitInChunks(path, text, 1, 20), splitInChunks(path, text, 1000, 20); a != b {
			t.Fatalf("%q by bytes, %q at once", a, b)
		}
		var want bytes.Buffer
		got := splitInChunks(".", text, 7, len(text))
		if json.Compact(&want, []byte(text)) == nil && len(text) < maxTokenBytes && got != want.String()+"\n<nil>" {
			t.Fatalf("%q, want %q", got, &want)
		}
		if isArray := strings.HasPrefix(want.String(), "["); isArray && len(text) < HeadBytes && LayoutOfFile([]byte(text)) != Elements {
			t.Fatal("an array does not give its elements")
		}
		early, sure := NeedsSplit([]byte(text[:len(text)/2]))
		if late, _ := NeedsSplit([]byte(text)); sure && early != late {
			t.Fatal("a sure answer has changed")
		}
	})
}
