package main

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"weir/internal/tier"
)

// TestInstall installs weir as the README says, and runs a copied example as a user who is not root. In make soak it installs from a
// clone of HEAD and deletes that first. A clone is compiled anew, since the build cache knows a package by its directory.
func TestInstall(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	tier.Need(t, "git", "awk")
	dir, err := os.MkdirTemp("", "weir") // unlike t.TempDir, another user can reach it
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	check(t, os.Chmod(dir, 0o755))
	repository, err := filepath.Abs(filepath.Join("..", ".."))
	check(t, err)
	clone, home, weir := filepath.Join(dir, "clone"), filepath.Join(dir, "home"), filepath.Join(dir, "weir")

	sources := repository
	git, err := os.Stat(filepath.Join(repository, ".git"))
	check(t, err)
	if tier.Running == tier.Soak || !git.IsDir() { // Go finds no commit in a linked worktree.
		sources = clone
		output(t, exec.Command("git", "clone", "-q", "file://"+repository, clone))
	}
	commit := output(t, exec.Command("git", "-C", sources, "rev-parse", "HEAD"))[:12]
	install := exec.Command("go", "-C", sources, "install", "-buildvcs=auto", "./cmd/weir")
	install.Env = append(os.Environ(), "GOBIN="+dir, "CGO_ENABLED=0")
	output(t, install)
	check(t, os.CopyFS(home, os.DirFS(filepath.Join(sources, "examples", "stores"))))
	check(t, os.RemoveAll(clone))

	if version := output(t, exec.Command(weir, "version")); !strings.Contains(version, commit) {
		t.Errorf("weir version says %q, which lacks the commit %s", version, commit)
	}
	if runtime.GOOS == "linux" {
		binary, err := elf.Open(weir)
		check(t, err)
		defer binary.Close()
		if binary.Section(".interp") != nil {
			t.Error("without cgo the binary still needs a dynamic linker")
		}
	}

	up := exec.Command(weir, "up", "weir.yaml")
	up.Dir, up.Env = home, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "TMPDIR=" + home}
	if os.Getuid() == 0 {
		const nobody = 65534
		check(t, os.Chown(home, nobody, nobody))
		up.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	output(t, up)
	billing, err := os.ReadFile(filepath.Join(home, "billing.txt"))
	check(t, err)
	if lines := strings.Count(string(billing), "\n"); lines != 200 {
		t.Errorf("billing.txt has %d lines, want 200", lines)
	}
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
