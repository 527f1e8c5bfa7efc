//go:build linux && !portable

package platform

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

func TestThisProcessIsFound(t *testing.T) {
	if parent := ParentPIDs()[os.Getpid()]; parent != os.Getppid() || ResidentBytes() == 0 {
		t.Errorf("its parent is %d, want %d; it has %d bytes", parent, os.Getppid(), ResidentBytes())
	}
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if holder := DescribePortOwner(conn.LocalAddr().(*net.UDPAddr).Port); !strings.Contains(holder, " pid "+strconv.Itoa(os.Getpid())+" ") {
		t.Errorf("its port is held%s", holder)
	}
}

func TestIsIdleOnStdin(t *testing.T) {
	start := func(script string) int {
		cmd := exec.Command("sh", "-c", script)
		in, err := cmd.StdinPipe()
		must(t, err)
		out, err := cmd.StdoutPipe()
		must(t, err)
		must(t, cmd.Start())
		t.Cleanup(func() { _ = errors.Join(in.Close(), cmd.Wait()) }) // The exit code does not matter.
		_, err = out.Read(make([]byte, 1))
		must(t, err)
		for !IsSleeping(cmd.Process.Pid) {
			runtime.Gosched()
		}
		return cmd.Process.Pid
	}
	reader := start("echo; read line")
	if readProcFile(fmt.Sprintf("/proc/%d/syscall", reader)) == "" {
		t.Skip("this kernel does not show the system call of a process")
	}
	for !IsIdleOnStdin(reader) {
		runtime.Gosched()
	}
	for _, script := range []string{"exec 3<&0; cat <&3 & echo; read line", "exec 3<&0; echo; exec cat /dev/fd/3"} {
		if IsIdleOnStdin(start(script)) {
			t.Errorf("%s can only go on by its standard input", script)
		}
	}
}

func TestStdinStateOf(t *testing.T) {
	if readProcFile("/proc/self/syscall") == "" {
		t.Skip("this kernel does not show the system call of a process")
	}
	for script, want := range map[string]StdinState{
		"echo; read line": StdinAwaited,
		"exec 3<&0 </dev/null; echo; exec cat /dev/fd/3": StdinAwaited,
		"sleep 600 & cat | { echo; cat; }":               StdinAwaited,
		"cat | { echo; sleep 600; }":                     StdinIgnored,
		"x=$(echo >&3; sleep 600)":                       StdinIgnored,
	} {
		stdin, input, err := os.Pipe()
		must(t, err)
		cmd := exec.Command("sh", "-c", "exec 3>&1; "+script)
		cmd.Stdin = stdin
		out, err := cmd.StdoutPipe()
		must(t, err)
		// A ProcessTree would leave marked zombies behind, which TestOnlyOwnMarkerIsFound could find.
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		must(t, cmd.Start())
		_, err = out.Read(make([]byte, 1))
		must(t, err)
		pollUntil(func() bool { return IsSleeping(cmd.Process.Pid) && StdinStateOf(cmd.Process.Pid, input) == want })
		must(t, syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL))
		_ = errors.Join(cmd.Wait(), stdin.Close(), input.Close()) // The exit code does not matter.
	}
}

func FuzzParseBlockedCall(f *testing.F) {
	for text, want := range map[string]blockedCall{
		"0 0x1f 0x7ffc 0x1 0x0 0x0 0x0 0x7ffc 0x7f1\n": {0, 31},
		"running\n":         {number: threadRunning},
		"-1 0x7ffc 0x7f1\n": {threadRunning, 0x7ffc},
		"":                  {number: threadUnreadable},
	} {
		if got := parseBlockedCall(text); got != want {
			f.Errorf("%q is %v, want %v", text, got, want)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if parseBlockedCall(text).readsStdin() && !strings.Contains(text, " 0") {
			t.Errorf("%q names no descriptor 0", text)
		}
	})
}

func TestChildOOMScoreIsAboveTheNodes(t *testing.T) {
	for node, want := range map[int]int{-997: 500, 0: 500, 100: 600, 985: 1000, 999: 1000} {
		if got := childOOMScore(node); got != want {
			t.Errorf("a node of %d gives its programs %d, want %d", node, got, want)
		}
	}
}
