//go:build !portable

package platform

import (
	"bufio"
	"math"
	"os/exec"
	"testing"

	"weir/internal/tier"
)

// forkingProgram fills 64 MiB, and forks four children that share them, as a DataLoader does. All exit at the end of stdin.
const forkingProgram = `
import os, sys
data = b"x" * (64 << 20)
for _ in range(4):
    if os.fork() == 0:
        sys.stdin.read()
        os._exit(0)
print(flush=True)
for _ in range(4):
    os.wait()
`

func TestTreeResidentBytesCountsSharedPagesOnce(t *testing.T) {
	tier.Need(t, "python3")
	const sharedBytes, processes = 64 << 20, 5
	cmd := exec.Command("python3", "-c", forkingProgram)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = stdin.Close(), cmd.Wait() }()
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	if got := TreeResidentBytes(cmd.Process.Pid, math.MaxInt64); got < processes*sharedBytes {
		t.Errorf("within the limit: got %d MiB, want the sum of all resident sizes, at least %d", got>>20, processes*sharedBytes>>20)
	}
	if got := TreeResidentBytes(cmd.Process.Pid, 2*sharedBytes); got < sharedBytes || got > 2*sharedBytes {
		t.Errorf("above the limit: got %d MiB, want %d to %d", got>>20, sharedBytes>>20, 2*sharedBytes>>20)
	}
}
