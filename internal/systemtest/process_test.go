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
	"weir/internal/tier"
	"weir/node/api"
)

// This file tests weir as a Unix process, in the ways that an operator runs it: under nohup, as process 1 of a
// container, stopped by various signals, and with a secret in its environment.

// A nodeProcess is a "weir start" process that runs a single-node pipeline.
type nodeProcess struct {
	cmd    *exec.Cmd
	dir    string
	socket string
	stderr string // the path of the file that receives stderr
}

// startNodeProcess starts a node that serves the roles in, work and out, where work is a shell command. wrapper is an
// optional command prefix, such as nohup. The function returns once the sink has written a line.
func startNodeProcess(t *testing.T, work string, wrapper ...string) *nodeProcess {
	t.Helper()
	clitest.SetRuntimeDir(t)
	tag := clitest.TagProcesses(t)
	t.Cleanup(func() {
		if err := clitest.AwaitTaggedExit(tag, clitest.WaitTimeout); err != nil {
			t.Error(err)
		}
	})
	n := &nodeProcess{dir: t.TempDir(), socket: filepath.Join(api.Dir(), "n.sock")}
	n.stderr = filepath.Join(n.dir, "stderr")
	file := "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {generate: {rate: 50, size: 10}}, records: line}\n" +
		"  work: {sh: '" + work + "'}\n  out: {sink: {file: out.txt}}\n"
	if err := os.WriteFile(filepath.Join(n.dir, "p.yaml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	args := append(wrapper, "weir", "start", "--id", "n", "--file", "p.yaml", "--role", "in", "--role", "work", "--role", "out",
		"--listen", "127.0.0.1:0")
	n.cmd = exec.Command(args[0], args[1:]...)
	n.cmd.Dir = n.dir
	stderr, err := os.Create(n.stderr)
	if err != nil {
		t.Fatal(err)
	}
	defer stderr.Close()
	n.cmd.Stdout, n.cmd.Stderr = stderr, stderr // nohup requires both to be redirected.
	if err := n.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.cmd.Process.Kill(); _ = n.cmd.Wait() }) // The process has usually exited already.
	n.awaitLines(t, 1)
	return n
}

// awaitLines waits until the sink's file has at least want lines, and returns them.
func (n *nodeProcess) awaitLines(t *testing.T, want int) []string {
	t.Helper()
	for deadline := time.Now().Add(clitest.WaitTimeout); ; time.Sleep(10 * time.Millisecond) { // poll interval
		b, _ := os.ReadFile(filepath.Join(n.dir, "out.txt")) // The file may not exist yet.
		if lines := strings.Split(string(b), "\n"); len(lines) > want {
			return lines[:len(lines)-1]
		}
		if time.Now().After(deadline) {
			output, _ := os.ReadFile(n.stderr)
			t.Fatalf("the sink has %d bytes, want %d lines; the node said:\n%s", len(b), want, output)
		}
	}
}

func (n *nodeProcess) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := n.cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}

// hangingProgram copies its input, but hangs once the file "hang" exists.
const hangingProgram = "if [ -e hang ]; then echo >>hangs; sleep 1000; fi; cat"

// TestSignalsLeaveNothing checks that each terminating signal stops a node and its programs, and removes its socket.
func TestSignalsLeaveNothing(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, signals := range [][]syscall.Signal{{syscall.SIGHUP, syscall.SIGTERM}, {syscall.SIGQUIT}, {syscall.SIGTERM, syscall.SIGTERM}} {
		t.Run(signals[0].String(), func(t *testing.T) {
			n := startNodeProcess(t, hangingProgram)
			touch(t, filepath.Join(n.dir, "hang"))
			clitest.WaitForFile(t, filepath.Join(n.dir, "hangs"))
			n.signal(t, signals[0])
			if len(signals) > 1 {
				waitForText(t, n.stderr, "a second signal stops immediately")
				n.signal(t, signals[1])
			}
			_ = n.cmd.Wait() // The exit code is checked next.
			if code := n.cmd.ProcessState.ExitCode(); code != exitcode.Interrupted {
				t.Errorf("exit code %d, want %d", code, exitcode.Interrupted)
			}
			if _, err := os.Lstat(n.socket); err == nil {
				t.Error("it left its socket")
			}
			if output, _ := os.ReadFile(n.stderr); signals[0] == syscall.SIGQUIT && !bytes.Contains(output, []byte("goroutine 1 ")) {
				t.Errorf("it did not show what its goroutines did:\n%s", output)
			}
		})
	}
}

// TestNohupIgnoresSIGHUP checks that SIGHUP stays ignored if it was ignored at startup.
func TestNohupIgnoresSIGHUP(t *testing.T) {
	tier.In(t, tier.E2E)
	n := startNodeProcess(t, "cat", "nohup")
	n.signal(t, syscall.SIGHUP)
	n.awaitLines(t, len(n.awaitLines(t, 1))+50) // takes about a second
	n.signal(t, syscall.SIGTERM)
	if err := n.cmd.Wait(); n.cmd.ProcessState.ExitCode() != exitcode.OK {
		t.Error(err)
	}
}

// TestNohupUpSurvivesHangup checks that, under nohup, closing the terminal stops neither "weir up" nor its node that
// reads stdin, which is in the terminal's process group.
func TestNohupUpSurvivesHangup(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, nodesOfUp)
	n := &nodeProcess{dir: t.TempDir()}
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
