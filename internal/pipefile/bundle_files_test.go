package pipefile_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/topology"
)

// parseInTree creates empty files, except for each package.json, and parses a pipeline file in their directory jobs.
func parseInTree(t *testing.T, text string, names ...string) *pipefile.File {
	dir := t.TempDir()
	for _, name := range names {
		path, content := filepath.Join(dir, name), map[string]string{"package.json": `{"type":"module"}`}[filepath.Base(name)]
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f, err := pipefile.Parse(filepath.Join(dir, "jobs", "weir.yaml"), []byte("pipeline: p\ngraph: in -> work -> out\n"+text), nil, plan.Resolve)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestBundleFiles(t *testing.T) {
	const roles = "roles: {in: {tap: {glob: 'in/*'}}, work: {function: task.js}, out: {sink: {file: 'out-{json:k}-{year}.txt'}}}\n"
	tree := []string{"jobs/task.js", "jobs/in/1", "jobs/out-a-2020.txt", "jobs/app/a.js", "lib/b.js", "lib/.model", "run.log", "package.json"}
	for _, c := range []struct{ keys, want string }{
		{"", "jobs/task.js package.json"},
		{"project: app", "jobs/app jobs/app/a.js jobs/task.js package.json"},
		{"project: ../lib", "jobs/task.js lib lib/b.js package.json"},
		{"project: ..\nfiles: ../lib/.model", ". jobs jobs/app jobs/app/a.js jobs/in jobs/task.js lib lib/.model lib/b.js package.json"},
	} {
		f := parseInTree(t, roles+c.keys, tree...)
		log, err := os.Open(filepath.Join(f.Dir, "../run.log"))
		if err != nil {
			t.Fatal(err)
		}
		stderr := os.Stderr
		os.Stderr = log
		files, err := f.BundleFiles(f.RequiredFiles("work"))
		os.Stderr = stderr
		log.Close()
		got := strings.Join(slices.Compact(slices.Sorted(slices.Values(append(files.Names, files.Patterns...)))), " ")
		if got != c.want || err != nil || files.Root != filepath.Dir(f.Dir) {
			t.Errorf("%q: got %q in %s (%v), want %q above the pipeline file", c.keys, got, files.Root, err, c.want)
		}
		spec, err := f.EncodeSpec("work", nil)
		if got := pipefile.ShippedWorkDir(topology.Role{Spec: spec}); got != "jobs" || err != nil {
			t.Errorf("%q: the role runs in %q (%v), want jobs", c.keys, got, err)
		}
	}
}

func TestShippedRoleKnowsItsProject(t *testing.T) {
	f := parseInTree(t, "project: ..\nroles: {in: {tap: stdin}, work: {exec: [cat]}, out: {sink: stdout}}\n")
	if err := plan.Ship(f); err != nil {
		t.Fatal(err)
	}
	shipped, err := pipefile.FromShippedRole(f.Pipeline, "work", "/copy/jobs", nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, folder := shipped.ProjectSettings(); folder != "/copy" {
		t.Errorf("the project is in %s, want /copy", folder)
	}
	for i := range f.Pipeline.Roles {
		f.Pipeline.Roles[i].Spec = strings.Replace(f.Pipeline.Roles[i].Spec, `"Dir":".."`, `"Dir":"../.."`, 1)
	}
	if _, err := pipefile.FromShippedRole(f.Pipeline, "work", "/copy/jobs", nil); err == nil {
		t.Error("a project outside the working copy is accepted")
	}
}
