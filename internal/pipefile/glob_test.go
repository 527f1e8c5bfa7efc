package pipefile_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"weir/internal/specfile"
)

// Glob characters are literal in the directory of the pipeline file, and in a directory that comes from a variable.
func TestGlobQuotesDirectories(t *testing.T) {
	top := t.TempDir()
	path := filepath.Join(top, "run[1]", "p.yaml")
	text := "pipeline: p\ngraph: in -> out\nroles:\n  in: {tap: {glob: '${dir}/${files}'}}\n  out: {sink: stdout}\n"
	if err := errors.Join(os.MkdirAll(top+"/run[1]/{a,b}", 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
	f, err := specfile.Load(path, map[string]string{"dir": "{a,b}", "files": "[!_]*"})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := f.Roles["in"].Tap.Glob[0], top+`/run\[1]/\{a,b}/[!_]*`; got != want {
		t.Errorf("the pattern is %s, want %s", got, want)
	}
}
