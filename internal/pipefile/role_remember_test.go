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

// A cachedRoleCase describes a pipeline with a role m, which is parsed in its own temporary directory.
type cachedRoleCase struct {
	role       string // the keys of role m, as YAML
	overrides  map[string]string
	editedFile string // a file in that directory that gets different content
}

func (c cachedRoleCase) parse(t *testing.T) (*pipefile.File, error) {
	dir := t.TempDir()
	for _, name := range []string{"m.py", "prompt.txt", "other.py", "calls.log"} {
		if err := os.WriteFile(filepath.Join(dir, name), fmt.Append(nil, name == c.editedFile), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	text := "pipeline: p\ngraph: in -> m -> out\nroles:\n  in: {tap: stdin}\n  out: {sink: stdout}\n  m: {" + c.role + "}\n"
	return pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), c.overrides, plan.Resolve)
}

// mustParse parses the pipeline with remember: true added to the role.
func (c cachedRoleCase) mustParse(t *testing.T) *pipefile.File {
	c.role += ", remember: true"
	f, err := c.parse(t)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestRoleFingerprintCoversWhatAffectsResponses(t *testing.T) {
	role := func(text string) cachedRoleCase { return cachedRoleCase{role: text} }
	withVariable := func(text, name, value string) cachedRoleCase {
		return cachedRoleCase{role: text, overrides: map[string]string{name: value}}
	}
	const script = "exec: [./m.py, calls.log], files: prompt.txt"
	for _, c := range []struct {
		a, b cachedRoleCase
		same bool
	}{
		{role(script), role(script + ", rate: 5/s, capacity: 3, procs: 2, nodes: 2, deadline: 1m, attempts: 9, output: merge"), true},
		{role(script), role(script + ", accept: .a"), true},
		{role("http: 'http://h', body: .a"), role("http: 'http://h', body: .b"), false},
		{withVariable("http: 'http://h', body: '[${TOKEN}]'", "TOKEN", "a"), withVariable("http: 'http://h', body: '[${TOKEN}]'", "TOKEN", "b"), true},
		{withVariable("http: 'http://h', body: '[${MODEL}]'", "MODEL", "a"), withVariable("http: 'http://h', body: '[${MODEL}]'", "MODEL", "b"), false},
		{role(script), cachedRoleCase{role: script, editedFile: "other.py"}, true},
		{role(script), cachedRoleCase{role: script, editedFile: "calls.log"}, true},
		{role(script), cachedRoleCase{role: script, editedFile: "m.py"}, false},
		{role(script), cachedRoleCase{role: script, editedFile: "prompt.txt"}, false},
		{role(script), role(script + ", mode: line"), false},
		{role("sh: python3 m.py"), cachedRoleCase{role: "sh: python3 m.py", editedFile: "m.py"}, false},
		{role("sh: a, env: {OPENAI_API_KEY: a, PGPASSWORD: a}"), role("sh: a, env: {OPENAI_API_KEY: b}"), true},
		{role("sh: a, env: {MAX_TOKENS: 1}"), role("sh: a, env: {MAX_TOKENS: 2}"), false},
		{withVariable("exec: [a, '${TOKEN}']", "TOKEN", "a"), withVariable("exec: [a, '${TOKEN}']", "TOKEN", "b"), true},
		{withVariable("exec: [a, '${MODEL}']", "MODEL", "a"), withVariable("exec: [a, '${MODEL}']", "MODEL", "b"), false},
		{withVariable("http: '${URL}'", "URL", "http://u:p@h/a?api_key=1&m=1"), role("http: 'http://h/a?m=1&accessKey=2'"), true},
		{withVariable("http: '${URL}'", "URL", "http://h/a"), withVariable("http: '${URL}'", "URL", "http://h/b"), false},
		{withVariable("http: '${TOKEN}'", "TOKEN", "http://h/a"), withVariable("http: '${TOKEN}'", "TOKEN", "http://h/b"), false},
		{role("http: 'http://h/?author=1'"), role("http: 'http://h/?author=2'"), false},
		{role("http: 'http://h/?key={json:a}'"), role("http: 'http://h/?key={json:b}'"), false},
		{role("http: {url: 'http://h', header: {Authorization: a, X-Api-Key: a}, timeout: 1m}"), role("http: 'http://h'"), true},
		{role("http: {url: 'http://h', header: {Accept: a}}"), role("http: 'http://h'"), false},
		{role("http: {url: 'http://h', method: PUT}"), role("http: 'http://h'"), false},
	} {
		f := c.a.mustParse(t)
		digest := f.RoleFingerprint("m").Digest
		if same := digest == c.b.mustParse(t).RoleFingerprint("m").Digest; same != c.same {
			t.Errorf("%v and %v have the same decider: %v, want %v", c.a, c.b, same, c.same)
		}
		if err := plan.Ship(f); err != nil {
			t.Fatal(err)
		}
		if m, _ := f.Pipeline.Role("m"); json.Valid([]byte(m.Spec)) {
			t.Errorf("a node of 0.4.0 would run %v without remember", c.a)
		}
		shipped, err := pipefile.FromShippedRole(f.Pipeline, "m", c.a.mustParse(t).Dir, func([]string) (map[string]string, error) { return c.a.overrides, nil })
		if err != nil || shipped.RoleFingerprint("m").Digest != digest {
			t.Errorf("%v has another decider when it is shipped (%v)", c.a, err)
		}
	}
}

func TestRoleFingerprintDetectsFileEdit(t *testing.T) {
	f := cachedRoleCase{role: "sh: python3 m.py"}.mustParse(t)
	fingerprint := f.RoleFingerprint("m")
	if got := fmt.Sprintf("%x", fingerprint.Digest); got != "3012a5c9260cd3b336e16b750c7c501f" {
		t.Errorf("the digest is %s: another one than in the last release loses all answers", got)
	}
	before := fingerprint.Changed()
	if err := os.WriteFile(filepath.Join(f.Dir, "m.py"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if after := fingerprint.Changed(); before != "" || after != "m.py" {
		t.Errorf("got %q and then %q, want nothing and then m.py", before, after)
	}
}

func TestInvalidRememberIsRejected(t *testing.T) {
	for role, want := range map[string]string{
		"sh: a, remember: true, mode: whole":     "gives one for all lines",
		"sh: a, remember: true, speculate: true": "remove one of them",
		"jq: ., remember: true":                  "is valid only with exec, sh, function or http",
		"sh: a, remember: 7d":                    "as in 30m or 720h",
		"sh: a, remember: 0s":                    "but must be 1ms to",
	} {
		if _, err := (cachedRoleCase{role: role}).parse(t); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", role, err, want)
		}
	}
}
