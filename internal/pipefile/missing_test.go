package pipefile_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

// parseInFolder parses a pipeline with the given top-level keys beside the files of an archive.
func parseInFolder(t *testing.T, archive, keys string) *pipefile.File {
	dir := t.TempDir()
	if err := txtar.Write(txtar.Parse([]byte(archive)), dir); err != nil {
		t.Fatal(err)
	}
	text := "pipeline: p\ngraph: in -> m -> out\nroles: {in: {tap: {file: in.txt}}, out: {sink: stdout}, m: {function: 'f.py:f'}}\n" + keys
	f, err := pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestExplainMissing(t *testing.T) {
	const files = "-- .gitignore --\nlib/\n-- .env --\nAPI_KEY=1\n-- .config --\n-- f.py --\n-- in.txt --\n-- helpers.py --\n" +
		"-- src/shop/a.py --\n-- src/shop/lib/b.js --\n"
	const workingCopy = "/cache/ship/work/ABCDEFGHIJKLMNOPQRSTUVWXYZ/"
	for _, c := range []struct{ keys, err, want string }{
		{"project: .", "No module named 'shop.lib'", `"src/shop/lib" is not shipped, because line 1 of .gitignore has "lib/": add files: ["src/shop/lib"]`},
		{"project: .", "cannot import name 'lib' from 'shop'", `"src/shop/lib" is not shipped`},
		{"project: .", "Cannot find module './lib/b'", `"src/shop/lib/b.js" is not shipped`},
		{"project: .", "Cannot find module '" + workingCopy + "src/shop/lib/b.js'", `"src/shop/lib/b.js" is not shipped`},
		{"project: .", "ENOENT: no such file or directory, open '.config'", `".config" is not shipped, because hidden entries`},
		{"project: .", "No such file or directory: 'in.txt'", `"in.txt" is not shipped, because it is input or output`},
		{"project: .", "No module named 'numpy'", `a node lacks the package "numpy": add it to the project's dependencies`},
		{"project: .", "KeyError: 'API_KEY'", "other nodes do not get API_KEY from .env"},
		{"project: .", "api_key\n  Field required", "other nodes do not get API_KEY from .env"},
		{"project: .", "No module named 'helpers'", ""},
		{"project: .", "No module named 'shop.typo'", ""},
		{"project: .", "No such file or directory: 'typo'", ""},
		{"project: .\nfiles: [.config]", "No such file or directory: '.config'", ""},
		{"", "No module named 'helpers'", `"helpers.py" is not shipped, because without project`},
		{"", "Cannot find package 'zod' imported from", `a node lacks the package "zod": install it there`},
	} {
		advice := parseInFolder(t, files, c.keys).ExplainMissing([]string{c.err, c.err})
		if got := strings.Join(advice, "\n"); !strings.HasPrefix(got, c.want) || len(advice) != min(len(c.want), 1) {
			t.Errorf("%s, with %q: got %q, want %q", c.err, c.keys, advice, c.want)
		}
	}
}
