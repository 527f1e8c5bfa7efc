package pipefile_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

// remembering is a pipeline with the role m in a directory of its own.
type remembering struct {
	role string
	set  map[string]string
	edit string // This file has another content.
}

func (c remembering) parse(t *testing.T) (*pipefile.File, error) {
	dir := t.TempDir()
	for _, name := range []string{"m.py", "prompt.txt", "other.py", "calls.log"} {
		if err := os.WriteFile(filepath.Join(dir, name), fmt.Append(nil, name == c.edit), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	text := "pipeline: p\ngraph: in -> m -> out\nroles:\n  in: {tap: stdin}\n  out: {sink: stdout}\n  m: {" + c.role + "}\n"
	return pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), c.set, plan.Resolve)
}

func (c remembering) file(t *testing.T) *pipefile.File {
	c.role += ", remember: true"
	f, err := c.parse(t)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestWhatDecidesAnAnswer(t *testing.T) {
	role := func(text string) remembering { return remembering{role: text} }
	set := func(text, name, value string) remembering {
		return remembering{role: text, set: map[string]string{name: value}}
	}
	const script = "exec: [./m.py, calls.log], files: prompt.txt"
	for _, c := range []struct {
		a, b remembering
		same bool
	}{
		{role(script), role(script + ", rate: 5/s, capacity: 3, procs: 2, nodes: 2, deadline: 1m, attempts: 9, output: merge"), true},
		{role(script), remembering{role: script, edit: "other.py"}, true},
		{role(script), remembering{role: script, edit: "calls.log"}, true},
		{role(script), remembering{role: script, edit: "m.py"}, false},
		{role(script), remembering{role: script, edit: "prompt.txt"}, false},
		{role(script), role(script + ", mode: line"), false},
		{role("sh: python3 m.py"), remembering{role: "sh: python3 m.py", edit: "m.py"}, false},
		{role("sh: a, env: {OPENAI_API_KEY: a, PGPASSWORD: a}"), role("sh: a, env: {OPENAI_API_KEY: b}"), true},
		{role("sh: a, env: {MAX_TOKENS: 1}"), role("sh: a, env: {MAX_TOKENS: 2}"), false},
		{set("exec: [a, '${TOKEN}']", "TOKEN", "a"), set("exec: [a, '${TOKEN}']", "TOKEN", "b"), true},
		{set("exec: [a, '${MODEL}']", "MODEL", "a"), set("exec: [a, '${MODEL}']", "MODEL", "b"), false},
		{set("http: '${URL}'", "URL", "http://u:p@h/a?api_key=1&m=1"), role("http: 'http://h/a?m=1&accessKey=2'"), true},
		{set("http: '${URL}'", "URL", "http://h/a"), set("http: '${URL}'", "URL", "http://h/b"), false},
		{set("http: '${TOKEN}'", "TOKEN", "http://h/a"), set("http: '${TOKEN}'", "TOKEN", "http://h/b"), false},
		{role("http: 'http://h/?author=1'"), role("http: 'http://h/?author=2'"), false},
		{role("http: 'http://h/?key={json:a}'"), role("http: 'http://h/?key={json:b}'"), false},
		{role("http: {url: 'http://h', header: {Authorization: a, X-Api-Key: a}, timeout: 1m}"), role("http: 'http://h'"), true},
		{role("http: {url: 'http://h', header: {Accept: a}}"), role("http: 'http://h'"), false},
		{role("http: {url: 'http://h', method: PUT}"), role("http: 'http://h'"), false},
	} {
		f := c.a.file(t)
		digest := f.RoleFingerprint("m").Digest
		if same := digest == c.b.file(t).RoleFingerprint("m").Digest; same != c.same {
			t.Errorf("%v and %v have the same decider: %v, want %v", c.a, c.b, same, c.same)
		}
		if err := plan.Ship(f); err != nil {
			t.Fatal(err)
		}
		if m, _ := f.Pipeline.Role("m"); json.Valid([]byte(m.Spec)) {
			t.Errorf("a node of 0.4.0 would run %v without remember", c.a)
		}
		shipped, err := pipefile.FromShippedRole(f.Pipeline, "m", c.a.file(t).Dir, func([]string) (map[string]string, error) { return c.a.set, nil })
		if err != nil || shipped.RoleFingerprint("m").Digest != digest {
			t.Errorf("%v has another decider when it is shipped (%v)", c.a, err)
		}
	}
}

func TestADeciderNoticesAnEdit(t *testing.T) {
	f := remembering{role: "sh: python3 m.py"}.file(t)
	decider := f.RoleFingerprint("m")
	if got := fmt.Sprintf("%x", decider.Digest); got != "3012a5c9260cd3b336e16b750c7c501f" {
		t.Errorf("the digest is %s: another one than in the last release loses all answers", got)
	}
	before := decider.Changed()
	if err := os.WriteFile(filepath.Join(f.Dir, "m.py"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if after := decider.Changed(); before != "" || after != "m.py" {
		t.Errorf("got %q and then %q, want nothing and then m.py", before, after)
	}
}

func TestRememberIsRefused(t *testing.T) {
	for role, want := range map[string]string{
		"sh: a, remember: true, mode: whole":     "gives one for all lines",
		"sh: a, remember: true, speculate: true": "leave one out",
		"jq: ., remember: true":                  "goes with exec, sh or http",
		"sh: a, remember: 7d":                    "as in 30m or 720h",
		"sh: a, remember: 0s":                    "it can be 1ms to",
	} {
		if _, err := (remembering{role: role}).parse(t); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", role, err, want)
		}
	}
}
