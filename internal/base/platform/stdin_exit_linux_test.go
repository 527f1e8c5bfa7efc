//go:build !portable

package platform

import (
	"os"
	"os/exec"
	"testing"
)

// A child that exits during a check must not make a busy shell look as if it might be waiting for input.
func TestExitingChildrenIgnoreStdin(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	shell := exec.CommandContext(t.Context(), "sh", "-c", "while :; do sleep 0; done")
	shell.Stdin = r
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = shell.Process.Kill()
		_ = shell.Wait()
	}()
	if blockedCallOf(shell.Process.Pid, shell.Process.Pid).number == threadUnreadable {
		t.Skip("this system does not show the calls of a child")
	}
	for check := range 1000 {
		if state := StdinStateOf(shell.Process.Pid, r); state != StdinIgnored {
			t.Fatalf("check %d got the state %d, want StdinIgnored", check, state)
		}
	}
}
