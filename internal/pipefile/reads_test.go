package pipefile_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/responsecache/readlist"
)

func parseWithWork(t *testing.T, dir, tap, work string) *pipefile.File {
	t.Helper()
	text := "pipeline: p\nproject: .\ngraph: in -> work -> out\nroles:\n  in: {tap: {" + tap + "}}\n" +
		"  out: {sink: {file: 'out/{n}.txt', rotate: {size: 1MiB}}}\n  work: {" + work + "}\n"
	f, err := pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestReadFilter(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"uv.lock", "pyproject.toml", "listed.txt", "env/pyvenv.cfg"} {
		_ = os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700) // WriteFile reports a failure.
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", filepath.Join(dir, "account.json"))
	for _, tap := range []string{"glob: 'in/*.json'", "sh: 'cat in/*.json'"} {
		f := parseWithWork(t, dir, tap, "exec: [tool, --token-file, token], files: [listed.txt]")
		for names, want := range map[string]bool{
			"in/a.json in/a.json.1 out/1.txt run.log p.yaml uv.lock pyproject.toml listed.txt token account.json env/ node_modules/": true,
			"prompt.txt in/notes.txt in/ models/ __pycache__/":                                                                       false,
		} {
			for name := range strings.FieldsSeq(names) {
				if got := f.ReadFilter("work")(filepath.Join(f.WatchedFolder("work"), name), strings.HasSuffix(name, "/")); got != want {
					t.Errorf("%s: %s is ignored: %t, want %t", tap, name, got, want)
				}
			}
		}
	}
}

func TestWhichVariablesCount(t *testing.T) {
	t.Setenv("SORT_KEY", "a")
	t.Setenv("SERVICE_KEY", "b")
	t.Setenv("AWS_ACCESS_KEY_ID", "c")
	t.Setenv("TENANT", "d")
	for work, want := range map[string]string{
		"exec: [a, --api-key, '${SERVICE_KEY}', '--token=${SERVICE_KEY}', token, '${SORT_KEY}']":      "variable SORT_KEY",
		"exec: [a], env: {DB: 'pg://u:${SERVICE_KEY}@h/${SORT_KEY}', S3_KEY: '${AWS_ACCESS_KEY_ID}'}": "variable SORT_KEY",
		"function: 'f.py:f', args: {api_key: '${SERVICE_KEY}', by: '${SORT_KEY}'}":                    "variable SORT_KEY",
		"http: {url: 'http://u:${SERVICE_KEY}@h/?by=${SORT_KEY}&key=${AWS_ACCESS_KEY_ID}'}":           "variable SORT_KEY",
		"http: 'http://h/?by=${SORT_KEY}&api_key=${SERVICE_KEY}'":                                     "variable SORT_KEY",
		"http: {url: 'http://h/', header: {X-Partition-Key: '${TENANT}'}}":                            "variable TENANT",
		"exec: [sort, '${SORT_KEY}', '${AWS_ACCESS_KEY_ID}']":                                         "variable SORT_KEY",
		"exec: [a], env: {SECOND_PASS: 'yes', OPENAI_API_KEY: '${SERVICE_KEY}'}":                      "variable SECOND_PASS",
		"http: {url: 'http://h/${SORT_KEY}', header: {Authorization: 'Bearer ${SERVICE_KEY}'}}":       "variable SORT_KEY",
	} {
		got := slices.Collect(maps.Keys(parseWithWork(t, t.TempDir(), "file: in", work).ParameterFacts("work")))
		if len(got) != 1 || got[0].String() != want {
			t.Errorf("%s: got %q, want %s", work, got, want)
		}
	}
	source := parseWithWork(t, t.TempDir(), "file: in", "exec: [a], env: {SET: 1}").ReadSource("work")
	for name, want := range map[string]bool{"MODEL": true, "SORT_KEY": true, "MAX_TOKENS": true, "SET": false, "PATH": false, "LC_ALL": false,
		"WEIR_NODE": false, "https_proxy": false, "HF_TOKEN": false, "AWS_SECRET_ACCESS_KEY": false, "TOKEN_FILE": false} {
		if _, counts := source.LookUp(readlist.KeyOf(readlist.Variable, name)); counts != want {
			t.Errorf("inherited %s counts: %t, want %t", name, counts, want)
		}
	}
}

func TestPasswordOfAnInheritedURLDoesNotCount(t *testing.T) {
	source, key := parseWithWork(t, t.TempDir(), "file: in", "exec: [a]").ReadSource("work"), readlist.KeyOf(readlist.Variable, "DB")
	t.Setenv("DB", "pg://u:one@h/a")
	recorded := source.Answers(key)
	for value, want := range map[string]int{"pg://u:two@h/a": 0, "pg://u:one@h/b": 1, "pg://v:one@h/a": 1} {
		t.Setenv("DB", value)
		if got := recorded.ChangedIn(source.Compare(recorded)); len(got) != want {
			t.Errorf("%s: got the changes %q, want %d", value, got, want)
		}
	}
}
