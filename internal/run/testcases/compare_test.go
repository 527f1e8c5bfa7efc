package testcases

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"
)

// equivalenceClasses holds groups of lines. Each line equals the others of its group, and no line of another group.
var equivalenceClasses = [][]string{
	{"100", "1e2", "100.00", "0.1E+3", " 100\r"}, {"-100"}, {`"100"`}, {"0100"}, {"0", "-0.0", "0e9"}, {"0.01", "1e-2"},
	{"0.1"}, {"0.10000000000000000001"}, {"1e999"}, {"1e1000"}, {"18446744073709551616"}, {"18446744073709551617"},
	{`{"a":[1,2],"b":null}`, "\ufeff" + `{ "b": null, "\u0061": [1.0, 2] }`}, {`{"a":[2,1],"b":null}`}, {`{"a":[1,2]}`},
	{`{"a":2}`}, {`{"a":1,"a":2}`}, {`{"a":2,"a":1}`}, {`{"a":2} x`}, {"{}"}, {"[]"},
	{`"\ud800"`}, {`"\ud801"`}, {"\"\xff\""}, {"\"\xfe\""}, {"a"}, {`"a"`}, {"a "}, {"a\r"}, {""}, {" "},
}

func TestLinesCompareByValue(t *testing.T) {
	for i, group := range equivalenceClasses {
		for j, other := range equivalenceClasses {
			for _, line := range other {
				if got := equalByValue(group[0], line); got != (i == j) {
					t.Errorf("equal(%q, %q) is %v", group[0], line, got)
				}
			}
		}
	}
}

func TestExpectedFileWithEditorArtifacts(t *testing.T) {
	t.Chdir(t.TempDir())
	long := strings.Repeat("x", maxShownBytes)
	for _, c := range []struct{ file, got, problem string }{
		{"\ufeff{}\r\n \r\n\r\n", "{}", ""},
		{"a", "a", ""},
		{"a\n\n", "a", `- ""`},
		{"a\r\n", "a", "CRLF"},
		{"\xff\xfea\x00", "a", "UTF-8"},
		{"{\n}\n", "{}", "on one line"},
		{"e\u0301", "\u00e9", `"e\u0301" against "\u00e9"`},
		{long + "a", long + "b", `xa" against`},
	} {
		writeFiles(t, map[string]string{"want": c.file})
		problem := expectation{Expect: Expect{File: "want"}}.checkFile(actualOutput{records: []string{c.got}})
		if (problem == "") != (c.problem == "") || !strings.Contains(problem, c.problem) {
			t.Errorf("%.20q: got %q, want %q", c.file, problem, c.problem)
		}
	}
}

// FuzzCanonical checks that the normal form has the same JSON value as its line, so two values cannot share one form.
func FuzzCanonical(f *testing.F) {
	for _, group := range equivalenceClasses {
		f.Add(group[0])
	}
	f.Fuzz(func(t *testing.T, line string) {
		canonical := canonicalLine(line)
		var want, got any
		if json.Unmarshal([]byte(line), &want) != nil {
			return
		}
		if err := json.Unmarshal([]byte(canonical), &got); err != nil || !reflect.DeepEqual(got, want) && !strings.ContainsRune(fmt.Sprint(want), utf8.RuneError) {
			t.Errorf("%q has become %q, error %v", line, canonical, err)
		}
	})
}
