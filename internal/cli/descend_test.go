package cli

import (
	"bufio"
	"os/exec"
	"testing"
	"time"

	"weir/internal/supervisor"
)

func TestKillTree(t *testing.T) {
	m := mark(t)
	cmd := exec.Command("sh", "-c", `sh -c 'sleep 1000 & sleep 1000' & echo up; wait`)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	supervisor.KillTree(cmd.Process.Pid)
	if err := cmd.Wait(); err == nil {
		t.Error("the first process was not killed")
	}
	if err := awaitNone(m, 5*time.Second); err != nil {
		t.Error(err)
	}
}
