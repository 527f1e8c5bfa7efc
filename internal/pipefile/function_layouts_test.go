package pipefile_test

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v4"

	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/ship"
	"weir/internal/tier"
	"weir/internal/worker/function"
)

// A layout is the comment of an archive in testdata/layouts, whose files are a project. Its function gets the document 1.
type layout struct {
	Role    string // the keys of the role, as YAML
	Import  string // the statement with which the project's own code would get the function, as f
	Want    string // the result, as JSON
	Shipped string // if set, all the files that another node gets, separated by blanks
	// Needs names what the default interpreters may lack. The layout runs only if WEIR_TEST_LAYOUTS contains that word,
	// as .ci/sdk-layouts arranges.
	Needs string
	// Project, if set, makes the files a project, whose packages are installed. Import and Shipped then do not apply.
	Project *projectLayout
}

// TestLayouts shows that a function gives the same result under a plain import and under weir, locally and shipped.
func TestLayouts(t *testing.T) {
	tier.Slow(t)
	archives, _ := filepath.Glob("testdata/layouts/??_*.txtar") // py_ and js_
	for _, path := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txtar"), func(t *testing.T) {
			t.Parallel()
			l, f := loadLayout(t, path)
			if got := callPlainly(t, f, l.Import); got != l.Want {
				t.Errorf("a plain import gives %s, want %s", got, l.Want)
			}
			if got := callThroughRunner(t, f); got != l.Want {
				t.Errorf("the local role gives %s, want %s", got, l.Want)
			}
			shipped := shipRole(t, f)
			if got := listFiles(shipped.Dir); l.Shipped != "" && got != l.Shipped {
				t.Errorf("the shipped files are %q, want %q", got, l.Shipped)
			}
			if got := callThroughRunner(t, shipped); got != l.Want {
				t.Errorf("the shipped role gives %s, want %s", got, l.Want)
			}
		})
	}
}

func loadLayout(t *testing.T, path string) (l layout, f *pipefile.File) {
	archive, err := txtar.ParseFile(path)
	if err == nil {
		err = yaml.Unmarshal(archive.Comment, &l)
	}
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(os.Getenv("WEIR_TEST_LAYOUTS"), l.Needs) {
		t.Skipf("needs %s: run .ci/sdk-layouts", l.Needs)
	}
	dir := t.TempDir()
	if err := txtar.Write(archive, dir); err != nil {
		t.Fatal(err)
	}
	text := "pipeline: p\ngraph: in -> m -> out\nroles:\n  in: {tap: stdin}\n  out: {sink: stdout}\n  m: {" + l.Role + "}\n"
	if f, err = pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil, plan.Resolve); err != nil {
		t.Fatal(err)
	}
	return l, f
}

// interpreterOf returns the language of the role m, and the command of its interpreter.
func interpreterOf(t *testing.T, f *pipefile.File) (*function.Language, []string) {
	language, err := function.LanguageOf(f.Roles["m"].Exec[0])
	if err != nil {
		t.Fatal(err)
	}
	tier.Need(t, language.Interpreter)
	if interpreter := f.Roles["m"].Function.Interpreter; len(interpreter) > 0 {
		return language, interpreter
	}
	return language, []string{language.Interpreter}
}

func callPlainly(t *testing.T, f *pipefile.File, importStatement string) string {
	language, interpreter := interpreterOf(t, f)
	name, script := "plain.mjs", importStatement+"\nconsole.log(JSON.stringify(await f(1)));"
	if language.Interpreter == "python3" {
		name, script = "plain.py", "import json, sys\nsys.path.insert(1, sys.path[0] + '/src')\nif __name__ == '__main__':\n "+
			importStatement+"\n print(json.dumps(f(1), separators=',:'))"
	}
	if err := os.WriteFile(filepath.Join(f.Dir, name), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(output(t, f.Dir, append(interpreter, name), "", "PYTHONDONTWRITEBYTECODE="))
}

// callThroughRunner returns the body of the runner's response, or else all that it has printed.
func callThroughRunner(t *testing.T, f *pipefile.File, variables ...string) string {
	language, interpreter := interpreterOf(t, f)
	r := f.Roles["m"]
	argv, env := language.Command(interpreter, function.Settings{File: r.Exec[0], Name: r.Function.Name, RecordMax: 1024})
	stdout := output(t, f.Dir, argv, `{"id":1,"attempt":1,"body":"1"}`+"\n", append(env, variables...)...)
	for line := range strings.Lines(stdout) {
		var response struct{ Body string }
		if json.Unmarshal([]byte(line), &response) == nil && response.Body != "" {
			return response.Body
		}
	}
	return stdout
}

func output(t *testing.T, dir string, argv []string, stdin string, env ...string) string {
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.Stderr = dir, append(os.Environ(), env...), strings.NewReader(stdin), &stderr
	stdout, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s has failed with %v: %s%s", argv[len(argv)-1], err, stdout, &stderr)
	}
	return string(stdout)
}

// shipRole returns the role m as another node has it, in the working directory of its bundle.
func shipRole(t *testing.T, f *pipefile.File) *pipefile.File {
	dir := t.TempDir()
	if patterns := f.RequiredFiles("m"); len(patterns) > 0 {
		dir = unpackBundle(t, f.Dir, patterns)
	}
	return shippedCopy(t, f, dir)
}

func unpackBundle(t *testing.T, project string, patterns []string) string {
	bundle, err := ship.PackWithNames(project, patterns, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	return unpack(t, bundle)
}

// unpack returns the working copy that a node makes of a bundle.
func unpack(t *testing.T, bundle *ship.Bundle) string {
	var upload bytes.Buffer
	if err := bundle.WriteUpload(&upload, nil); err != nil {
		t.Fatal(err)
	}
	store := ship.New(ship.Config{Dir: filepath.Join(t.TempDir(), "cache")})
	hash, unpin, err := store.Import(t.Context(), &upload)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(unpin)
	dir, release, err := store.Fetch(t.Context(), hash)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(release)
	return dir
}

func listFiles(dir string) string {
	var names []string
	_ = fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error { // An error shortens the list.
		if err == nil && !entry.IsDir() {
			names = append(names, path)
		}
		return err
	})
	return strings.Join(names, " ")
}

// Release 0.9.0 shipped neither, and the responses that it has stored must stay valid.
func TestFingerprintHasOnlyThePackageOfAModule(t *testing.T) {
	for reference, wantChange := range map[string]bool{"shop.score:f": true, "shop/score.py:f": false, "shop/score.js": false, "shop/score.mjs": false} {
		dir := t.TempDir()
		text := "pipeline: p\ngraph: in -> m -> out\nroles: {in: {tap: stdin}, out: {sink: stdout}, m: {function: '" + reference + "'}}"
		var digests [][16]byte
		for _, version := range []string{"1", "2"} {
			project := "-- shop/__init__.py --\n-- shop/score.py --\n-- shop/score.js --\n-- shop/score.mjs --\n-- shop/package.json --\n" + version
			if err := os.RemoveAll(filepath.Join(dir, "shop")); err != nil {
				t.Fatal(err)
			}
			if err := txtar.Write(txtar.Parse([]byte(project)), dir); err != nil {
				t.Fatal(err)
			}
			f, err := pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil, plan.Resolve)
			if err != nil {
				t.Fatal(err)
			}
			digests = append(digests, f.RoleFingerprint("m").Digest)
		}
		if hasChanged := digests[0] != digests[1]; hasChanged != wantChange {
			t.Errorf("%s: an edit of the package's data changes the fingerprint: %v, want %v", reference, hasChanged, wantChange)
		}
	}
}
