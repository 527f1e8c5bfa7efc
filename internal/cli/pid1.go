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

// runAsPID1 acts as a minimal init when weir is process 1 of a container. It runs this program again as a child,
// forwards signals to it, reaps orphans, and returns the child's exit code.
//
// Process 1 inherits every orphan, which remains a zombie until process 1 waits for it. A node cannot do that itself:
// if it waited for arbitrary processes, os/exec would miss the exits of the node's own programs.
func runAsPID1(stderr io.Writer) int {
	exe, err := os.Executable()
	if err != nil {
		fmt.Fprintf(stderr, "weir: find this program, to start it below process 1: %v\n", err)
		return exitcode.Failed
	}
	signals := make(chan os.Signal, 4) // one slot for each forwarded signal
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM} {
		if !signal.Ignored(s) {
			signal.Notify(signals, s)
		}
	}
	// The child gets its own process group. Otherwise it would receive Ctrl-C twice: from the terminal and from us.
	sys := &syscall.SysProcAttr{Setpgid: true}
	if _, err := unix.IoctlGetTermios(0, platform.GetTermios); err == nil {
		signal.Ignore(syscall.SIGTTOU) // Otherwise the child would be stopped when it takes over the terminal.
		sys.Foreground = true          // of the terminal on stdin
	}
	child, err := syscall.ForkExec(exe, os.Args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: sys})
	if err != nil {
		fmt.Fprintf(stderr, "weir: start %s below process 1: %v\n", exe, err)
		return exitcode.Failed
	}
	go func() { // runs until the process exits
		for s := range signals {
			_ = syscall.Kill(child, s.(syscall.Signal)) // fails only if the child has exited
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
