package cli

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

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
	if testing.Short() {
		t.Skip("starts processes")
	}
	runtimeDir(t)
	m := mark(t)
	t.Cleanup(func() {
		if err := awaitNone(m, 5*time.Second); err != nil {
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
	for _, signals := range [][]syscall.Signal{{syscall.SIGHUP}, {syscall.SIGQUIT}, {syscall.SIGTERM, syscall.SIGTERM}} {
		t.Run(signals[0].String(), func(t *testing.T) {
			if signal.Ignored(signals[0]) {
				t.Skip("the tests run below nohup, and so would the node")
			}
			n := startNode(t, hanging)
			touch(t, filepath.Join(n.dir, "hang"))
			waitForFile(t, filepath.Join(n.dir, "hangs"))
			n.signal(t, signals[0])
			if len(signals) > 1 {
				waitForText(t, n.stderr, "a second signal stops at once")
				n.signal(t, signals[1])
			}
			_ = n.cmd.Wait() // its code is looked at next
			if code := n.cmd.ProcessState.ExitCode(); code != exitInterrupted {
				t.Errorf("exit code %d, want %d", code, exitInterrupted)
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
	n := startNode(t, "cat", "nohup")
	n.signal(t, syscall.SIGHUP)
	n.awaitLines(t, len(n.awaitLines(t, 1))+50) // a second later
	n.signal(t, syscall.SIGTERM)
	if err := n.cmd.Wait(); n.cmd.ProcessState.ExitCode() != exitOK {
		t.Error(err)
	}
}

// Below nohup the end of a terminal does not end up, nor its node that reads stdin and so is in the terminal's group.
func TestNohupUp(t *testing.T) {
	if testing.Short() {
		t.Skip("starts processes")
	}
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

// As process 1 of a container weir waits for the processes that programs leave behind.
func TestFirstProcessReaps(t *testing.T) {
	first := []string{"unshare", "--pid", "--fork", "--kill-child", "--mount-proc"}
	if exec.Command(first[0], append(first[1:], "true")...).Run() != nil {
		t.Skip("needs a pid namespace")
	}
	// Each record leaves a process in the background, and becomes the number of zombies that are there.
	n := startNode(t, `cat >/dev/null; (sleep 0.01 >/dev/null 2>&1 &); cat /proc/[0-9]*/stat 2>/dev/null | grep -c ") Z " || true`, first...)
	lines := n.awaitLines(t, 60)
	few := func(line string) bool {
		zombies, err := strconv.Atoi(line)
		return err == nil && zombies <= 10
	}
	if !slices.ContainsFunc(lines[30:60], few) { // on a busy machine the node may be late for a moment
		t.Errorf("zombies after each record: %v", lines)
	}
	// Its SIGTERM reaches the node, which drains. unshare does not hand signals on.
	var inner int
	for pid, parent := range parents() {
		if parent == n.cmd.Process.Pid {
			inner = pid
		}
	}
	if err := syscall.Kill(inner, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := n.cmd.Wait(); n.cmd.ProcessState.ExitCode() != exitOK {
		t.Error(err)
	}
}

// Nobody finds the secret in /proc: a program may read the environment that any process of its user was started with.
func TestSecretIsInNoEnvironment(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) {
		t.Skip("the tests run below nohup, so SIGHUP would not end the node")
	}
	secret := strings.Repeat("0f", secretBytes)
	t.Setenv(secretEnv, secret)
	look := func(t *testing.T, processes int) {
		t.Helper()
		var found []string
		if !eventually(func() bool { found = marked(os.Getenv(markEnv)); return len(found) >= processes }) {
			t.Fatalf("%d processes, want %d", len(found), processes)
		}
		for _, p := range found {
			pid, _, _ := strings.Cut(p, ":")
			env, err := os.ReadFile("/proc/" + pid + "/environ")
			if err == nil && bytes.Contains(env, []byte(secretEnv)) && !bytes.Contains(env, []byte("\x00"+secretFDEnv+"=")) {
				t.Errorf("the secret is in the environment of %s", p)
			}
			if bytes.Contains(env, []byte(secret)) {
				t.Errorf("the secret is in the environment of %s", p)
			}
		}
	}
	n := startNode(t, hanging)
	touch(t, filepath.Join(n.dir, "hang"))
	waitForFile(t, filepath.Join(n.dir, "hangs"))
	look(t, 3) // the node, the shell, sleep
	waitForText(t, n.stderr, "with the same secret")
	n.signal(t, syscall.SIGHUP)
	_ = n.cmd.Wait()

	up, _ := startUp(t)
	look(t, 7) // up, three nodes with roles and a voter or more, programs
	if err := up.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = up.Wait()
	if err := awaitNone(os.Getenv(markEnv), 5*time.Second); err != nil {
		t.Error(err)
	}
}
