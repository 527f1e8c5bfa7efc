package pipefile_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/assemble"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/project"
	"weir/internal/project/environment"
	"weir/internal/ship"
	"weir/internal/tier"
)

// A projectLayout is the part of a layout that has the key project. Its commands are for sh.
type projectLayout struct {
	Lock string // writes the lock files
	// Setup is the value of that key. It must be the line that weir suggests, and that the manual has.
	Setup string
	Tools string // installs a clone with the tool's own commands, and prints the function's result
	Edit  string // changes the result from layout.Want to Edited
	// Edited is the result after Edit, as JSON.
	Edited string
}

// toolVersions pins the package managers in a layout's commands, so that a new release of one cannot fail the test.
var toolVersions = strings.NewReplacer(
	"run poetry ", "run poetry==2.5.4 ",
	`run "pdm[locked]" `, `run "pdm[locked]==2.29.3" `,
	"run pipenv ", "run pipenv==2027.1.3 ",
	" pnpm@10 ", " pnpm@10.34.11 ",
	" yarn@1 ", " yarn@1.22.22 ",
	" @yarnpkg/cli-dist@4 ", " @yarnpkg/cli-dist@4.19.0 ",
)

// TestProjectLayouts shows that a host gives the result of a fresh clone, also when it has built the version before.
func TestProjectLayouts(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, tool := range []string{"git", "uv", "npm"} {
		tier.Need(t, tool)
	}
	archives, _ := filepath.Glob("testdata/layouts/project_*.txtar")
	for _, path := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txtar"), func(t *testing.T) {
			t.Parallel()
			l, f := loadLayout(t, path)
			checkProjectLayout(t, l, f.Dir)
		})
	}
}

func checkProjectLayout(t *testing.T, l layout, dir string) {
	run := func(dir, command string) string {
		return strings.TrimSpace(output(t, dir, []string{"sh", "-ec", toolVersions.Replace(command)}, ""))
	}
	run(dir, l.Project.Lock+"\ngit init -q")
	settings := "."
	if l.Project.Setup != "" {
		checkSetupIsSuggested(t, dir, l.Project.Setup)
		settings = "{setup: '" + toolVersions.Replace(l.Project.Setup) + "'}"
	}
	cache := ship.New(ship.Config{Dir: filepath.Join(t.TempDir(), "cache")})
	for _, version := range []struct{ edit, want string }{{"", l.Want}, {l.Project.Edit, l.Project.Edited}} {
		clone := t.TempDir()
		run(dir, version.edit+"\ngit add .; git -c user.name=n -c user.email=e commit -qm m; git clone -q . "+clone)
		if got := run(clone, l.Project.Tools); got != version.want {
			t.Errorf("a fresh clone gives %s, want %s", got, version.want)
		}
		text := "pipeline: p\nproject: " + settings + "\ngraph: in -> m -> out\nroles: {in: {tap: stdin}, out: {sink: stdout}, m: {" + l.Role + "}}"
		f, err := pipefile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil, plan.Resolve)
		if err != nil {
			t.Fatal(err)
		}
		if got := callOnHost(t, f, cache); got != version.want {
			t.Errorf("the host gives %s, want %s", got, version.want)
		}
	}
}

func checkSetupIsSuggested(t *testing.T, dir, setup string) {
	if gaps := project.GapsOf(os.DirFS(dir), project.Settings{Dir: "."}); len(gaps) != 1 || !strings.Contains(gaps[0].Message, "'"+setup+"'") {
		t.Errorf("weir suggests %v, want %s", gaps, setup)
	}
	if manual, err := os.ReadFile("../../docs/reference/project.md"); !bytes.Contains(manual, []byte(setup)) {
		t.Errorf("project.md lacks %s (%v)", setup, err)
	}
}

// callOnHost ships the project of f to the host that has cache, and calls the role m there.
func callOnHost(t *testing.T, f *pipefile.File, cache *ship.Store) string {
	bundle, err := assemble.PackBundle(f, f.RequiredFiles("m"))
	if err != nil {
		t.Fatal(err)
	}
	shipped := shippedCopy(t, f, unpack(t, bundle))
	cfg := environment.Config{
		Cache:     cache,
		CopyFiles: bundle.CopyTo,
		HashFiles: func() string { return bundle.Hash },
	}
	cfg.Settings, cfg.Dir = shipped.ProjectSettings()
	env, err := environment.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer env.Release()
	if warnings := append(bundle.Warnings, env.Warnings...); len(warnings) > 0 {
		t.Errorf("got the warnings %q", warnings)
	}
	if python := filepath.Join(env.Dir, "bin", "python3"); project.IsVirtualenv(env.Dir) {
		shipped.Roles["m"].Function.Interpreter = []string{python}
	}
	return callThroughRunner(t, shipped, env.Apply(nil)...)
}

func TestOnlySettingsOfNPMAreShipped(t *testing.T) {
	const settings, token = "ignore-scripts=true\n", "//registry.example/:_authToken=secret\n"
	for keys, want := range map[string]string{"project: .": settings, "project: .\nfiles: [.npmrc]": token + settings} {
		f := parseInFolder(t, "-- f.py --\n-- package-lock.json --\n-- .npmrc --\n"+token+settings, keys)
		bundle, err := assemble.PackBundle(f, f.RequiredFiles("m"))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(filepath.Join(unpack(t, bundle), ".npmrc")); string(got) != want {
			t.Errorf("with %q, a node has %q (%v), want %q", keys, got, err, want)
		}
	}
}
