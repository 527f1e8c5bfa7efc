package main

import (
	"strings"
	"testing"
)

func TestResultsMustBeEqual(t *testing.T) {
	prints := func(text string) tool { return tool{name: text, program: "sh", command: "printf '" + text + "' >out"} }
	for other, want := range map[string]string{
		`{"b": 2}\n{"c": 3, "a": 1}\n`:      "",
		`{"b":2}\n{"c":4,"a":1}\n`:          "is not that of",
		`{"b":2}\n{"b":2}\n{"a":1,"c":3}\n`: "is not that of",
		`{"b":2}\n{"a":1,\n`:                "line 2 of the result",
		``:                                  "has no result",
	} {
		j := job{name: "test", json: true, tools: []tool{prints(`{"a":1,"c":3}\n{"b":2}\n`), prints(other)}}
		if err := j.run(t.TempDir(), 1); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", other, err, want)
		}
	}
}
