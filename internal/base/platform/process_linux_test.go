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
