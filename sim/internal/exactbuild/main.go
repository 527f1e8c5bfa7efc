// Command exactbuild builds ./weir-sim, the simulator whose runs replay exactly. "make sim-exact" runs it.
//
// The command edits temporary copies of the installed Go's sources, and passes them to "go build -overlay". DESIGN.md
// explains the edits.
package main

import (
	"encoding/json"
	"fmt"
	"go/version"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

func main() {
	if err := build("weir/cmd/weir-sim", "weir-sim"); err != nil {
		fmt.Fprintln(os.Stderr, "cannot build weir-sim:", err)
		os.Exit(1)
	}
}

const (
	// supportedGo is the release for which the edits are written.
	supportedGo = "go1.27"
	// fallbackToolchain is a patch release that the edits are known to fit.
	fallbackToolchain = supportedGo + ".5"
)

// build compiles the main package pkg with the edited sources, and writes the program to output.
func build(pkg, output string) error {
	goroot, release, err := findToolchain()
	if err != nil {
		return err
	}
	unfit := func(reason any) error {
		return fmt.Errorf("the edits for %s do not fit %s (%v): set GOTOOLCHAIN=%s", supportedGo, release, reason, fallbackToolchain)
	}
	files, err := editSources(os.DirFS(filepath.Join(goroot, "src")))
	if err != nil {
		return unfit(err)
	}
	dir, err := os.MkdirTemp("", "weir-overlay-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := writeOverlay(dir, goroot, files); err != nil {
		return fmt.Errorf("write the overlay: %w", err)
	}
	// Compile the edited packages first, to tell an edit that no longer compiles from an error in weir.
	var edited []string
	for name := range files {
		edited = append(edited, path.Dir(name))
	}
	if out, err := goBuild(dir, edited...).CombinedOutput(); err != nil {
		lines := strings.Split(strings.TrimSpace(err.Error()+"\n"+string(out)), "\n")
		return unfit(lines[len(lines)-1])
	}
	cmd := goBuild(dir, "-ldflags=-X weir/internal/base/exact.Commit="+describeCommit(), "-o", output, pkg)
	cmd.Stderr = os.Stderr
	return cmd.Run()
}

// findToolchain returns the directory and the version of the installed Go, if that is a release of supportedGo. Otherwise
// it has the go command download fallbackToolchain.
func findToolchain() (goroot, release string, err error) {
	if goroot, release, err = queryToolchain(); err != nil || version.Lang(release) == supportedGo {
		return goroot, release, err
	}
	return queryToolchain("GOTOOLCHAIN="+fallbackToolchain, "GOROOT=")
}

// queryToolchain returns the directory and the version of the Go that builds this module, given additional variables.
func queryToolchain(env ...string) (goroot, release string, err error) {
	cmd := exec.Command("go", "env", "GOROOT", "GOVERSION")
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", "", fmt.Errorf("go env: %w", err)
	}
	goroot, release, _ = strings.Cut(strings.TrimSpace(string(out)), "\n")
	return goroot, release, nil
}

// writeOverlay fills dir with the edited files, their list overlay.json, and goroot, a link to the toolchain. Go accepts
// no overlay for paths in the module cache, where downloaded toolchains live, so the build uses the link's path.
func writeOverlay(dir, goroot string, files map[string]string) error {
	link := filepath.Join(dir, "goroot")
	if err := os.Symlink(goroot, link); err != nil {
		return err
	}
	replace := make(map[string]string)
	for name, text := range files {
		edited := filepath.Join(dir, strings.ReplaceAll(name, "/", "_"))
		if err := os.WriteFile(edited, []byte(text), 0o600); err != nil {
			return err
		}
		replace[filepath.Join(link, "src", name)] = edited
	}
	list, err := json.Marshal(struct{ Replace map[string]string }{replace})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), list, 0o600)
}

// goBuild returns a "go build" command that uses the overlay in dir. -trimpath keeps the name of dir out of the keys of
// the build cache.
func goBuild(dir string, args ...string) *exec.Cmd {
	goroot := filepath.Join(dir, "goroot")
	flags := []string{"build", "-trimpath", "-buildvcs=false", "-tags=exactsim", "-overlay=" + filepath.Join(dir, "overlay.json")}
	cmd := exec.Command(filepath.Join(goroot, "bin", "go"), append(flags, args...)...)
	cmd.Env = append(os.Environ(), "GOROOT="+goroot, "GOTOOLCHAIN=local", "CGO_ENABLED=0")
	return cmd
}

// describeCommit returns the commit of the checkout. Go's own build information lacks it in a linked worktree.
func describeCommit() string {
	out, err := exec.Command("git", "describe", "--always", "--abbrev=12", "--exclude=*", "--dirty=-modified").Output()
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(out))
}
