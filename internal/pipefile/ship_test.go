package pipefile_test

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/specfile"
)

func TestShippedRolesRoundTrip(t *testing.T) {
	set := map[string]string{"KEY": "s3cret/+", "MIN": "5"}
	f, err := specfile.Parse("/caller/p.yaml", []byte(`
pipeline: p
graph: |
  in -> parse -> a, b -> both -> ask -> sum -> sort -> out
roles:
  in: {tap: {file: in.log}, records: line}
  parse: {parse: {regex: '(?P<n>\d+) "é\t'}}
  a: {jq: 'select(.n > ${MIN}) # none', deadline: 1m}
  b: {exec: [cat, "two\nlines", '${KEY}', ''], mode: line, output: merge, procs: 3, attempts: 5, backoff: 1s..2m, rate: 10/m, env: {K: '${KEY}', E: ''}}
  both: {merge: object, wait: any, timeout: 3s}
  ask: {http: {url: 'https://u:${KEY}@h/x', header: {A: 'Bearer ${KEY}'}, dead: [404]}, order: source}
  sum: {aggregate: {by: {z: .z, a: .a}, into: {n: count}}}
  sort: {sh: 'sort | grep "${HOME}"', mode: whole}
  out: {sink: stdout}
`), set)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Ship(); err != nil {
		t.Fatal(err)
	}
	for _, r := range f.Pipeline.Roles {
		if isLocal := r.Name == "in" || r.Name == "out"; isLocal != (r.Spec == "") || strings.Contains(r.Spec, "s3cret") {
			t.Fatalf("role %s has the spec %q", r.Name, r.Spec)
		} else if isLocal {
			continue
		}
		parsed, err := pipefile.FromShippedRole(f.Pipeline, r.Name, "/node", func([]string) (map[string]string, error) { return f.Variables(r.Name), nil })
		remote := (*specfile.File)(parsed)
		if err != nil {
			t.Fatalf("role %s: %v", r.Name, err)
		}
		got, want := remote.Roles[r.Name], f.Roles[r.Name]
		if len(got.Env) == 0 {
			got.Env = nil
		}
		if !reflect.DeepEqual(got, want) || remote.Numbers(r.Name) != f.Numbers(r.Name) || planOf(remote).MergeReceivesBlocks(r.Name) != planOf(f).MergeReceivesBlocks(r.Name) {
			t.Errorf("role %s arrives as\n%+v, want\n%+v", r.Name, got, want)
		}
	}
}

func TestShipFindsRequiredFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "b.py", "my tool.py", "f.jq", "t.tsv", "seen.log", "in.txt", "out-1.txt", "tables/x.txt", ".env"} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for role, want := range map[string][]string{
		`exec: [./a]`:       {"a"},
		`exec: [./missing]`: {"missing"},
		`exec: [../a]`:      {"../a"},
		`exec: [python3, my tool.py, --table=t.tsv]`:    {"my tool.py", "t.tsv"},
		`sh: './a | python3 b.py'`:                      {"a", "b.py"},
		`sh: 'jq -ff.jq --arg t "$(cat <t.tsv)"'`:       {"f.jq", "t.tsv"},
		`sh: 'cat - tables/*.txt'`:                      {"tables/*.txt"},
		`sh: 'grep ".*" | awk "{print 2 * 3}"'`:         nil,
		`sh: 'tee -a seen.log; echo >>t.tsv'`:           nil,
		`sh: 'grep -f in.txt out-1.txt'`:                nil,
		`{sh: cat, env: {TABLE: t.tsv}, files: tables}`: {"t.tsv", "tables"},
		`{sh: cat, files: ['*.{txt,jq}']}`:              {"f.jq"},
	} {
		text := "pipeline: p\ngraph: in -> r -> out\nroles:\n  in: {tap: {file: in.txt}}\n  out: {sink: {file: 'out-{node}.txt'}}\n  r:\n    " + role
		f, err := specfile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := f.Ship(); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s needs %q, %v; want %q", role, got, err, want)
		}
	}
}
