package pipefile_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestRoleSnapshotClassifiesEdits(t *testing.T) {
	for _, c := range []struct{ role, edited, invalidates string }{
		{role: "exec: [python3, -m, m]", edited: "m.py", invalidates: "m.py"},
		{role: "exec: [python3, -m, src.m]", edited: "src/m.py", invalidates: "src/m.py"},
		{role: "sh: cd src && python3 m.py", edited: "src/m.py", invalidates: "src/m.py"},
		{role: "sh: PYTHONPATH=src python3 -m pkg", edited: "src/pkg/__main__.py", invalidates: "src/"},
		{role: "exec: [a, --model=best]", edited: "best/w.bin", invalidates: "best/"},
		{role: "exec: [a], env: {MODEL: DIR/best}", edited: "best/w.bin", invalidates: "best/"},
		{role: "exec: [a, DIR/w.bin]", edited: "w.bin", invalidates: "w.bin"},
		{role: "exec: [python3, m.py]", edited: "prompt.txt"},
		{role: "exec: [python3, m.py]", edited: "notes.txt"},
		{role: "exec: [a, best]", edited: "best/train.log"},
		{role: "exec: [a, ., DIR]", edited: "notes.txt"},
		{role: "sh: a | tee -a DIR/bill", edited: "bill"},
		{role: "exec: [a, --token-file, DIR/t]", edited: "t"},
		{role: "exec: [a], env: {APP_CREDENTIALS: DIR/t}", edited: "t"},
		{role: "exec: [DIR/bin/python3, m.py]", edited: "bin/python3"},
	} {
		dir := t.TempDir()
		write := func(name, text string) {
			path := filepath.Join(dir, name)
			_ = os.MkdirAll(filepath.Dir(path), 0o700) // WriteFile reports a failure.
			if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		write("m.py", "import lib.x; open('prompt.txt')")
		write(c.edited, "old")
		text := "pipeline: p\ngraph: in -> m -> out\nroles:\n  in: {tap: stdin}\n  out: {sink: stdout}\n  m: {" + c.role + ", remember: true}\n"
		f, err := pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(strings.ReplaceAll(text, "DIR", dir)), nil, plan.Resolve)
		if err != nil {
			t.Fatal(err)
		}
		before := f.RoleSnapshot("m")
		write(c.edited, "new")
		after := f.RoleSnapshot("m")
		if edits := strings.Join(before.Edits(after, nil, nil), " "); edits != c.invalidates {
			t.Errorf("%+v: got the edits %q", c, edits)
		}

		f.ShipCallerView()
		if err := plan.Ship(f); err != nil {
			t.Fatal(err)
		}
		shipped, err := pipefile.FromShippedRole(f.Pipeline, "m", t.TempDir(), nil)
		if err != nil || shipped.RoleFingerprint("m").Digest != f.RoleFingerprint("m").Digest || shipped.ProjectDir() != dir {
			t.Errorf("%s has other cache keys on a cluster (%v)", c.role, err)
		}
	}
}
