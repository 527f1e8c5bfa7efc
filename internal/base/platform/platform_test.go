package platform

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func pollUntil(condition func() bool) {
	for !condition() {
		time.Sleep(time.Millisecond) // There is no event for a state change of another process.
	}
}

// runParentProcess starts three children, waits for the second to exit, and then blocks until it is killed. The other
// two children print a line when they receive their parent-death signal.
func runParentProcess(t *testing.T) {
	// Linux repeats the signal each time the child is reparented to another thread of the parent, so print only once.
	const waitForSignalScript = `trap 'trap "" USR1; [ -z "$said" ] && said=1 && echo signalled; kill $!; exit' USR1; sleep 60 >/dev/null & echo ready; wait; echo forgotten`
	var all []*exec.Cmd
	for _, script := range []string{waitForSignalScript, "exit", waitForSignalScript} {
		cmd := exec.Command("sh", "-c", script)
		cmd.Stdout = os.Stdout
		must(t, Start(cmd, syscall.SIGUSR1))
		all = append(all, cmd)
	}
	must(t, Wait(all[1]))
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func TestChildrenAreSignalledWhenParentIsKilled(t *testing.T) {
	if os.Getenv("PLATFORM_PARENT") != "" {
		runParentProcess(t)
		return
	}
	parent := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	parent.Env = append(os.Environ(), "PLATFORM_PARENT=1")
	_, err := parent.StdinPipe()
	must(t, err)
	pipe, err := parent.StdoutPipe()
	must(t, err)
	must(t, parent.Start())
	defer parent.Wait()
	out := bufio.NewReader(pipe)
	for range 3 {
		if line, err := out.ReadString('\n'); line != "ready\n" {
			t.Errorf("the parent printed %q, %v", line, err)
		}
	}
	must(t, parent.Process.Kill())
	if rest, err := io.ReadAll(out); string(rest) != "signalled\nsignalled\n" {
		t.Errorf("the children printed %q, %v", rest, err)
	}
}

func TestProcessIsVisibleUntilItExits(t *testing.T) {
	cmd := exec.Command("sh", "-c", "read line; while :; do :; done")
	in, err := cmd.StdinPipe()
	must(t, err)
	must(t, Start(cmd, syscall.SIGKILL))
	defer Wait(cmd)
	defer cmd.Process.Kill()
	pid := cmd.Process.Pid
	hasExited, stop, err := WatchProcess(pid)
	must(t, err)
	defer stop()
	pollUntil(func() bool { return IsSleeping(pid) })
	if parent := ParentPIDs()[pid]; parent != os.Getpid() || hasExited() {
		t.Errorf("a living child has the parent %d, and ended is %t", parent, hasExited())
	}
	in.Close()
	pollUntil(func() bool { return !IsSleeping(pid) })
	must(t, cmd.Process.Kill())
	AwaitExit(pid)
	if _, listed := ParentPIDs()[pid]; listed || !hasExited() {
		t.Errorf("of a zombie, listed is %t and ended is %t", listed, hasExited())
	}
}

func TestAwaitReadableAndUnreadPipeBytes(t *testing.T) {
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	defer w.Close()
	for _, text := range []string{"", "abc"} { // The wakeup ends the first wait, and the text ends the second.
		wakeupFD, wake, closeFD, err := NewWakeupFD()
		must(t, err)
		defer closeFD()
		if _, err = w.WriteString(text); text == "" {
			wake()
		}
		must(t, err)
		for err = syscall.EINTR; err == syscall.EINTR; {
			err = AwaitReadable(r.Fd(), wakeupFD)
		}
		must(t, err)
		if a, b := UnreadPipeBytes(r.Fd()), UnreadPipeBytes(w.Fd()); a != len(text) || b != len(text) {
			t.Errorf("with %q in the pipe its ends hold %d and %d bytes", text, a, b)
		}
	}
}
