package main

import (
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"testing"

	"weir/internal/tier"
)

// TestPackage builds the Debian package twice, installs it on this machine, uses it, and purges it.
func TestPackage(t *testing.T) {
	tier.In(t, tier.Soak)
	tier.Need(t, "git", "make", "bash", "dpkg", "systemd-analyze", "setpriv", "groff")
	if os.Getuid() != 0 {
		t.Skip("only root can install a package")
	}
	_, noUser := user.Lookup("weir")
	for _, path := range []string{"/usr/bin/weir", "/etc/default/weir", "/var/lib/weir", "/run/weir"} {
		if _, err := os.Lstat(path); err == nil || noUser == nil {
			t.Skipf("this machine has %s or a user weir, which the purge would delete", path)
		}
	}
	dir, err := os.MkdirTemp("", "weir") // unlike t.TempDir, accessible to another user
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	must(t, os.Chmod(dir, 0o755))
	t.Cleanup(func() { commandOutput(t, exec.Command("dpkg", "--purge", "weir")) })
	repository, err := filepath.Abs(filepath.Join("..", ".."))
	must(t, err)
	script := exec.Command("bash", filepath.Join(repository, "cmd", "weir", "testdata", "package.sh"), repository, runtime.GOARCH)
	script.Dir = dir
	t.Log(commandOutput(t, script))
}
