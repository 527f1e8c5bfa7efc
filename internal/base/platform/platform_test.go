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

func await(state func() bool) {
	for !state() {
		time.Sleep(time.Millisecond) // nothing announces the state of another process
	}
}

// beParent starts three children, waits for the second, and stays. The others say which signal ends them.
func beParent(t *testing.T) {
	// Linux sends the signal again for each thread of the parent that a child is handed on to.
	const stays = `trap 'trap "" USR1; [ -z "$said" ] && said=1 && echo signalled; kill $!; exit' USR1; sleep 60 >/dev/null & echo ready; wait; echo forgotten`
	var all []*exec.Cmd
	for _, script := range []string{stays, "exit", stays} {
		cmd := exec.Command("sh", "-c", script)
		cmd.Stdout = os.Stdout
		must(t, Start(cmd, syscall.SIGUSR1))
		all = append(all, cmd)
	}
	must(t, Wait(all[1]))
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func TestChildrenOfAKilledProcessGetTheirSignal(t *testing.T) {
	if os.Getenv("PLATFORM_PARENT") != "" {
		beParent(t)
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

func TestAProcessIsSeenUntilItEnds(t *testing.T) {
	cmd := exec.Command("sh", "-c", "read line; while :; do :; done")
	in, err := cmd.StdinPipe()
	must(t, err)
	must(t, Start(cmd, syscall.SIGKILL))
	defer Wait(cmd)
	defer cmd.Process.Kill()
	pid := cmd.Process.Pid
	ended, stop, err := WatchProcess(pid)
	must(t, err)
	defer stop()
	await(func() bool { return IsSleeping(pid) })
	if parent := ParentPIDs()[pid]; parent != os.Getpid() || ended() {
		t.Errorf("a living child has the parent %d, and ended is %t", parent, ended())
	}
	in.Close()
	await(func() bool { return !IsSleeping(pid) })
	must(t, cmd.Process.Kill())
	AwaitExit(pid)
	if _, listed := ParentPIDs()[pid]; listed || !ended() {
		t.Errorf("of a zombie, listed is %t and ended is %t", listed, ended())
	}
}

func TestPipes(t *testing.T) {
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	defer w.Close()
	for _, text := range []string{"", "abc"} { // the alarm ends the first wait, the text the second
		alarm, ring, free, err := NewWakeupFD()
		must(t, err)
		defer free()
		if _, err = w.WriteString(text); text == "" {
			ring()
		}
		must(t, err)
		for err = syscall.EINTR; err == syscall.EINTR; {
			err = AwaitReadable(r.Fd(), alarm)
		}
		must(t, err)
		if a, b := UnreadPipeBytes(r.Fd()), UnreadPipeBytes(w.Fd()); a != len(text) || b != len(text) {
			t.Errorf("with %q in the pipe its ends hold %d and %d bytes", text, a, b)
		}
	}
}
