package environment

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/project"
	"weir/internal/ship"
	"weir/internal/tier"
)

// installFunction defines "install EDITABLE NAME...", which acts as pip does for a package whose files are copies of shop/code.
const installFunction = `install() {
	site=$WEIR_ENV/lib/python3/site-packages && mkdir -p "$site/shop" "$site/p.dist-info" shop.egg-info
	echo "{\"url\": \"file://$PWD\", \"dir_info\": {\"editable\": $1}}" >"$site/p.dist-info/direct_url.json" && shift
	for name; do cp shop/code "$site/$name" && echo "$name,,"; done | tee shop.egg-info/SOURCES >"$site/p.dist-info/RECORD"
}
`

// After an edit of shop/code, no output of a build has the old text. The build is repeated only where that requires it.
func TestOutputsFollowEdits(t *testing.T) {
	tier.In(t, tier.E2E)
	const readInstalled = `cat "$WEIR_ENV"/lib/*/*/a.so`
	for name, c := range map[string]struct {
		setup, read, want string
		builds            int
	}{
		"workspace":        {"mkdir node_modules; ln -s ../shop node_modules", "cat node_modules/shop/code", "old new", 1},
		"a tool's cache":   {"mkdir node_modules; cp shop/code node_modules; touch shop/a", "cat node_modules/code; mkdir node_modules/.cache; touch -t 200001010000 node_modules", "old new", 2},
		"npm ci":           {"mkdir node_modules; echo x >node_modules/x", "cat node_modules/x; echo y >node_modules/x; rm -r node_modules/* node_modules", "x x", 1},
		"nested packages":  {"mkdir shop/node_modules; echo x >shop/node_modules/x", "cat shop/node_modules/x", "x x", 1},
		"generated file":   {"cp shop/code shop/a.so", "cat shop/a.so", "old new", 2},
		"obsolete file":    {"touch shop/$(cat shop/code)", "ls shop", "code old code new", 2},
		"the user's file":  {"cp shop/code own", "cat own; echo mine >own", "old mine", 2},
		"state of tools":   {"mkdir target; touch .log uv.lock target/CACHEDIR.TAG", "ls -A", "shop shop", 1},
		"copied package":   {"install false shop/code; mkdir -p build/lib; cp -r shop build/lib", "ls -A", "shop shop", 1},
		"copied extension": {"install false shop/code shop/a.so", "cat shop/a.so", "old new", 2},
		"top-level module": {"install false a.so", readInstalled, "old new", 2},
		"no legacy pip":    {`test "$PIP_USE_PEP517" = 1`, "ls -A", "shop shop", 1},
		"editable package": {"install true p.pth _finder.py", "ls -A", "shop shop", 1},
		"editable, built":  {"install true p.pth a.so", readInstalled, "old new", 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("PATH", "/usr/bin:/bin") // The shim of a version manager is slow.
			dir, builds, got := t.TempDir(), 0, ""
			for _, text := range []string{"old", "new"} {
				runShell(t, dir, nil, "mkdir -p shop; echo "+text+" >shop/code")
				var env *project.Environment
				for range 2 { // The installed outputs are no edit.
					env = openUsersFolder(t, dir, installFunction+c.setup, func() { builds++ })
				}
				got += runShell(t, dir, env, c.read)
			}
			if got = strings.Join(strings.Fields(got), " "); got != c.want || builds != c.builds {
				t.Errorf("got %q after %d builds, want %q after %d", got, builds, c.want, c.builds)
			}
		})
	}
}

func openUsersFolder(t *testing.T, dir, setup string, onBuild func()) *project.Environment {
	listing, err := project.List(dir, func(string, os.FileInfo) bool { return false })
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, entry := range listing.Entries {
		names = append(names, entry.Name)
	}
	bundle, err := ship.PackWithNames(dir, nil, names, nil)
	if err != nil {
		t.Fatal(err)
	}
	env, err := Open(project.WithBuildListener(t.Context(), onBuild), Config{
		Settings: project.Settings{Setup: setup}, Dir: dir, IsUsersFolder: true,
		Cache:     ship.New(ship.Config{Dir: filepath.Join(dir, "..", "cache")}),
		CopyFiles: bundle.CopyTo,
		HashFiles: func() string { return bundle.Hash },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(env.Release)
	return env
}

// A lock file that is edited between the computation of the key and the copy must not give that key its packages.
func TestEditBeforeCopyIsNotCached(t *testing.T) {
	dir := t.TempDir()
	cfg := Config{
		Settings: project.Settings{Setup: `cp tool.lock "$WEIR_ENV"`, Lock: []string{"tool.lock"}}, Dir: dir,
		Cache:     ship.New(ship.Config{Dir: t.TempDir()}),
		HashFiles: func() string { return "" },
	}
	for _, edit := range []string{"echo edited >tool.lock", ":"} {
		runShell(t, dir, nil, "echo locked >tool.lock")
		cfg.CopyFiles = func(dest string) error {
			runShell(t, dir, nil, edit)
			return os.CopyFS(dest, os.DirFS(dir))
		}
		env, err := Open(t.Context(), cfg)
		if edit != ":" && strings.Contains(fmt.Sprint(err), "was edited") {
			continue
		} else if err != nil {
			t.Fatal(err)
		}
		if got := runShell(t, dir, env, `cat "$WEIR_ENV/tool.lock"`); got != "locked\n" {
			t.Errorf("after %q, the environment has %q, want that of the key", edit, got)
		}
		env.Release()
	}
}

// runShell returns the output of a script, with any error.
func runShell(t *testing.T, dir string, env *project.Environment, script string) string {
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	cmd.Dir, cmd.Env = dir, env.Apply(nil)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Sprintln(string(out), err)
	}
	return string(out)
}
