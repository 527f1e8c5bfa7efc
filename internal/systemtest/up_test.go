package systemtest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/run/runmonitor"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// sleepingPipeline runs shells that wait for a sleeping child, so that its nodes have grandchildren.
const sleepingPipeline = `
pipeline: s
graph: in -> work -> out
roles:
  in:   {tap: {generate: {records: 100000}}}
  work: {sh: 'echo >>started; sleep 1000; cat', nodes: 2}
  out:  {sink: {discard: true}}
`

// startSleepingUp starts "weir up" on sleepingPipeline with real nodes, and returns once a program has started. tag
// identifies the processes of the run.
func startSleepingUp(t *testing.T, args ...string) (cmd *exec.Cmd, tag string) {
	t.Helper()
	tag = clitest.TagProcesses(t)
	path := filepath.Join(t.TempDir(), "s.yaml")
	if err := os.WriteFile(path, []byte(sleepingPipeline), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd = exec.Command("weir", append([]string{"up", path}, args...)...)
	stderr, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer stderr.Close()
	cmd.Stderr = stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	awaitTaggedOnCleanup(t, tag)
	clitest.WaitForFile(t, filepath.Join(filepath.Dir(path), "started"))
	return cmd, tag
}

// waitForText waits until the file at path contains text.
func waitForText(t *testing.T, path, text string) {
	t.Helper()
	for {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if bytes.Contains(b, []byte(text)) {
			return
		}
		time.Sleep(5 * time.Millisecond) // poll interval
	}
}

func TestKilledUpLeavesNoProcesses(t *testing.T) {
	tier.In(t, tier.E2E)
	cmd, tag := startSleepingUp(t)
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // fails, since the process was killed
	if err := clitest.AwaitTaggedExit(tag, clitest.WaitTimeout); err != nil {
		t.Error(err)
	}
}

func TestUpInterruptedTwice(t *testing.T) {
	tier.In(t, tier.E2E)
	cmd, tag := startSleepingUp(t)
	for _, before := range []string{"", "interrupt again to stop immediately"} {
		waitForText(t, cmd.Stderr.(*os.File).Name(), before) // Two signals in quick succession could be merged into one.
		if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
			t.Fatal(err)
		}
	}
	_ = cmd.Wait() // The exit code is checked next.
	if code := cmd.ProcessState.ExitCode(); code != exitcode.Interrupted {
		t.Errorf("exit code %d, want %d", code, exitcode.Interrupted)
	}
	if err := clitest.AwaitTaggedExit(tag, clitest.WaitTimeout); err != nil { // Killed processes may take a moment to exit.
		t.Error(err)
	}
}

// TestUpInterruptedAtTheTerminal sends SIGINT to the entire process group, as Ctrl-C does. That includes the node that
// reads stdin, which "weir up" then signals too. The node must count this as one interrupt, and finish what it has
// read.
func TestUpInterruptedAtTheTerminal(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, nodesOfUp)
	dir := t.TempDir()
	path := filepath.Join(dir, "s.yaml")
	text := `
pipeline: s
graph: in -> work -> out
roles:
  in:   {tap: stdin}
  work: {sh: 'echo >>started; sleep 1; cat'}
  out:  {sink: {file: out.txt}}
`
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var stderr bytes.Buffer
	cmd := exec.Command("weir", "up", path)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	defer stdin.Close()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Fprint(stdin, "a\nb\n"); err != nil {
		t.Fatal(err)
	}
	clitest.WaitForFile(t, filepath.Join(dir, "started"))
	if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // The exit code is checked next.
	if code := cmd.ProcessState.ExitCode(); code != exitcode.Interrupted {
		t.Errorf("exit code %d, want %d", code, exitcode.Interrupted)
	}
	if got, err := os.ReadFile(filepath.Join(dir, "out.txt")); string(got) != "a\nb\n" {
		t.Errorf("written: %q, %v", got, err)
	}
	if want := "  wrote  2 lines in 1 record, "; !strings.Contains(stderr.String(), want) {
		t.Errorf("stderr:\n%s\nwant %q", &stderr, want)
	}
}

// TestUpHTTP checks that --http serves the status of the run, and that each node is a separate process.
func TestUpHTTP(t *testing.T) {
	tier.In(t, tier.E2E)
	addr := servertest.FreeAddr()
	cmd, _ := startSleepingUp(t, "--http", addr)
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()
	st := (&upRun{t: t, addr: "http://" + addr}).awaitStatus("a run, and an answer of each node", func(st api.Status) bool {
		return len(st.Nodes) == 5 && allNodesReported(st) && runmonitor.PipelineOf(st, "s").State == "running"
	})
	for _, n := range st.Nodes {
		cmdline, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", n.PID))
		if want := "weir\x00start\x00--id\x00" + n.ID + "\x00"; err != nil || !bytes.HasPrefix(cmdline, []byte(want)) {
			t.Errorf("node %s is said to be process %d, which is %q, %v", n.ID, n.PID, cmdline, err)
		}
	}
}
