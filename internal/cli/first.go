package cli

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/internal/exitcode"
)

// runAsFirst is the main function of process 1 of a container. It runs this program once more as its child, passes signals on, and
// exits with the child's code. Process 1 becomes the parent of every orphan, which stays a zombie until process 1 waits for it. The
// child cannot do that itself: if it waited for any process, os/exec would miss the ends of its programs.
func runAsFirst(stderr io.Writer) int {
	exe, err := os.Executable()
	if err != nil {
		fmt.Fprintf(stderr, "weir: find this program, to start it below process 1: %v\n", err)
		return exitcode.Failed
	}
	got := make(chan os.Signal, 4) // as many as are handed on: none waits for another
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM} {
		if !signal.Ignored(s) {
			signal.Notify(got, s)
		}
	}
	// In a group of its own the child does not get a terminal's Ctrl-C twice, from the terminal and from us.
	sys := &syscall.SysProcAttr{Setpgid: true}
	if _, err := unix.IoctlGetTermios(0, platform.GetTermios); err == nil {
		signal.Ignore(syscall.SIGTTOU) // else the child would stop where it takes the terminal
		sys.Foreground = true          // of descriptor 0
	}
	child, err := syscall.ForkExec(exe, os.Args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: sys})
	if err != nil {
		fmt.Fprintf(stderr, "weir: start %s below process 1: %v\n", exe, err)
		return exitcode.Failed
	}
	go func() { // ends with this process
		for s := range got {
			_ = syscall.Kill(child, s.(syscall.Signal)) // it has ended: as good
		}
	}()
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case err == syscall.EINTR || err == nil && pid != child:
		case err != nil:
			fmt.Fprintf(stderr, "weir: wait for process %d: %v\n", child, err)
			return exitcode.Failed
		case status.Signaled():
			return 128 + int(status.Signal())
		default:
			return status.ExitStatus()
		}
	}
}
