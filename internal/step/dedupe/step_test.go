package dedupe

import (
	"strings"
	"testing"

	"weir/internal/expr/jq"
	"weir/internal/step/kind"
)

// The text of a key is stored, so it must never change.
func TestKeyTextIsStable(t *testing.T) {
	for _, c := range []struct {
		filter, line string
		want         string // empty if the line has no key
	}{
		{".a", `{"a":1.0}`, `1`},
		{".a", `{"a":"1"}`, `"1"`},
		{".a", `{"a":false}`, `false`},
		{".a", `{"a":" "}`, `" "`},
		{"[.a, .b]", `{"a":7.0,"b":"x"}`, `[7,"x"]`},
		{"[.a, .b]", `{"b":0}`, `[null,0]`},
		{"{b, a}", `{"a":"x"}`, `{"a":"x","b":null}`},
		{".", `{"a":null}`, `{"a":null}`},
		{".a", `{}`, ""},
		{".a", `{"a":""}`, ""},
		{".a", `{"a":[ ]}`, ""},
		{".a", `{"a":{}}`, ""},
		{"[.a, .b]", `{"a":""}`, ""},
		{"{a, b: [.b]}", `{}`, ""},
	} {
		program, err := jq.Compile(c.filter)
		if err != nil {
			t.Fatal(err)
		}
		doc := &kind.Document{Machine: program.NewMachine(1 << 20)}
		err = doc.Machine.Load([]byte(c.line))
		if err != nil {
			t.Fatal(err)
		}
		got, err := Kind.Open(&Settings{Key: c.filter}, kind.Env{}).Read(t.Context(), doc)
		switch {
		case c.want == "" && (err == nil || !strings.HasPrefix(err.Error(), "its key is ")):
			t.Errorf("%s of %s: got %v, want it to be no key", c.filter, c.line, err)
		case c.want != "" && (err != nil || got.key != KeyOf([]byte(c.want))):
			t.Errorf("%s of %s: got %q, %v, want %s", c.filter, c.line, got.key.bytes(), err, c.want)
		}
	}
}
