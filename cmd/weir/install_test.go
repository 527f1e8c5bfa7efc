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

// TestInstall installs weir as the README describes, and runs a copy of an example as a non-root user. In the soak
// tier it installs from a clone of HEAD, which it deletes before the run. Only that tier can afford a clone: the
// build cache is keyed by directory, so everything is compiled again.
func TestInstall(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	tier.Need(t, "git", "awk")
	dir, err := os.MkdirTemp("", "weir") // unlike t.TempDir, accessible to another user
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	must(t, os.Chmod(dir, 0o755))
	repository, err := filepath.Abs(filepath.Join("..", ".."))
	must(t, err)
	clone, home, weir := filepath.Join(dir, "clone"), filepath.Join(dir, "home"), filepath.Join(dir, "weir")

	sources := repository
	git, err := os.Stat(filepath.Join(repository, ".git"))
	must(t, err)
	if tier.Running == tier.Soak || !git.IsDir() { // Go cannot find the commit of a linked worktree.
		sources = clone
		commandOutput(t, exec.Command("git", "clone", "-q", "file://"+repository, clone))
	}
	commit := commandOutput(t, exec.Command("git", "-C", sources, "rev-parse", "HEAD"))[:12]
	install := exec.Command("go", "-C", sources, "install", "-buildvcs=auto", "./cmd/weir")
	install.Env = append(os.Environ(), "GOBIN="+dir, "CGO_ENABLED=0")
	commandOutput(t, install)
	must(t, os.CopyFS(home, os.DirFS(filepath.Join(sources, "examples", "stores"))))
	must(t, os.RemoveAll(clone))

	if version := commandOutput(t, exec.Command(weir, "version")); !strings.Contains(version, commit) {
		t.Errorf("weir version says %q, which lacks the commit %s", version, commit)
	}
	if runtime.GOOS == "linux" {
		binary, err := elf.Open(weir)
		must(t, err)
		defer binary.Close()
		if binary.Section(".interp") != nil {
			t.Error("without cgo the binary still needs a dynamic linker")
		}
	}

	up := exec.Command(weir, "up", "weir.yaml")
	up.Dir, up.Env = home, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "TMPDIR=" + home}
	if os.Getuid() == 0 {
		const nobody = 65534
		must(t, os.Chown(home, nobody, nobody))
		up.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	commandOutput(t, up)
	billing, err := os.ReadFile(filepath.Join(home, "billing.txt"))
	must(t, err)
	if lines := strings.Count(string(billing), "\n"); lines != 200 {
		t.Errorf("billing.txt has %d lines, want 200", lines)
	}
}

func commandOutput(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
