package cli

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

	"weir/internal/exitcode"
	"weir/internal/tier"
	"weir/node/api"
)

// A process as an operator runs it: below nohup, as process 1 of a container, ended by any signal, with a secret in
// its environment.

// aNode is `weir start` of a pipeline of one node.
type aNode struct {
	cmd    *exec.Cmd
	dir    string
	socket string
	stderr string // its file
}

// startNode starts a node that serves the roles in, work and out of a file, behind a program that runs it, and returns
// when the sink has written a line.
func startNode(t *testing.T, work string, before ...string) *aNode {
	t.Helper()
	runtimeDir(t)
	m := mark(t)
	t.Cleanup(func() {
		if err := awaitNone(m, patience); err != nil {
			t.Error(err)
		}
	})
	n := &aNode{dir: t.TempDir(), socket: filepath.Join(api.Dir(), "n.sock")}
	n.stderr = filepath.Join(n.dir, "stderr")
	file := "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {generate: {rate: 50, size: 10}}, records: line}\n" +
		"  work: {sh: '" + work + "'}\n  out: {sink: {file: out.txt}}\n"
	if err := os.WriteFile(filepath.Join(n.dir, "p.yaml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	args := append(before, "weir", "start", "--id", "n", "--file", "p.yaml", "--role", "in", "--role", "work", "--role", "out",
		"--listen", "127.0.0.1:0")
	n.cmd = exec.Command(args[0], args[1:]...)
	n.cmd.Dir = n.dir
	stderr, err := os.Create(n.stderr)
	if err != nil {
		t.Fatal(err)
	}
	defer stderr.Close()
	n.cmd.Stdout, n.cmd.Stderr = stderr, stderr // nohup wants both
	if err := n.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.cmd.Process.Kill(); _ = n.cmd.Wait() }) // mostly it has ended
	n.awaitLines(t, 1)
	return n
}

// awaitLines returns the lines of the sink's file once there are so many.
func (n *aNode) awaitLines(t *testing.T, want int) []string {
	t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) { // between two looks
		b, _ := os.ReadFile(filepath.Join(n.dir, "out.txt")) // not there yet
		if lines := strings.Split(string(b), "\n"); len(lines) > want {
			return lines[:len(lines)-1]
		}
		if time.Now().After(deadline) {
			said, _ := os.ReadFile(n.stderr)
			t.Fatalf("the sink has %d bytes, want %d lines; the node said:\n%s", len(b), want, said)
		}
	}
}

// signal sends the node a signal.
func (n *aNode) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := n.cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// hanging is a program that hangs once there is a file hang.
const hanging = "if [ -e hang ]; then echo >>hangs; sleep 1000; fi; cat"

// Each signal ends a node and its programs, and none leaves its socket.
func TestSignalsLeaveNothing(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, signals := range [][]syscall.Signal{{syscall.SIGHUP}, {syscall.SIGQUIT}, {syscall.SIGTERM, syscall.SIGTERM}} {
		t.Run(signals[0].String(), func(t *testing.T) {
			n := startNode(t, hanging)
			touch(t, filepath.Join(n.dir, "hang"))
			waitForFile(t, filepath.Join(n.dir, "hangs"))
			n.signal(t, signals[0])
			if len(signals) > 1 {
				waitForText(t, n.stderr, "a second signal stops at once")
				n.signal(t, signals[1])
			}
			_ = n.cmd.Wait() // its code is looked at next
			if code := n.cmd.ProcessState.ExitCode(); code != exitcode.Interrupted {
				t.Errorf("exit code %d, want %d", code, exitcode.Interrupted)
			}
			if _, err := os.Lstat(n.socket); err == nil {
				t.Error("it left its socket")
			}
			if said, _ := os.ReadFile(n.stderr); signals[0] == syscall.SIGQUIT && !bytes.Contains(said, []byte("goroutine 1 ")) {
				t.Errorf("it did not show what its goroutines did:\n%s", said)
			}
		})
	}
}

// A SIGHUP that is ignored at the start, as below nohup, stays ignored.
func TestNohup(t *testing.T) {
	tier.In(t, tier.E2E)
	n := startNode(t, "cat", "nohup")
	n.signal(t, syscall.SIGHUP)
	n.awaitLines(t, len(n.awaitLines(t, 1))+50) // a second later
	n.signal(t, syscall.SIGTERM)
	if err := n.cmd.Wait(); n.cmd.ProcessState.ExitCode() != exitcode.OK {
		t.Error(err)
	}
}

// Below nohup the end of a terminal does not end up, nor its node that reads stdin and so is in the terminal's group.
func TestNohupUp(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	n := &aNode{dir: t.TempDir()}
	file := "pipeline: p\ngraph: in -> out\nroles: {in: {tap: stdin}, out: {sink: {file: out.txt}}}\n"
	if err := os.WriteFile(filepath.Join(n.dir, "p.yaml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	n.cmd = exec.Command("nohup", "weir", "up", "p.yaml")
	n.cmd.Dir = n.dir
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, err := n.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := n.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		if _, err := fmt.Fprintln(stdin, "line", i); err != nil {
			t.Fatal(err)
		}
		n.awaitLines(t, i+1)
		if err := syscall.Kill(-n.cmd.Process.Pid, syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	stdin.Close()
	if err := n.cmd.Wait(); err != nil {
		t.Errorf("up ended at a SIGHUP below nohup: %v", err)
	}
}
