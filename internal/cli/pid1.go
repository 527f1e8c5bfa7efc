package cli

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/internal/failure/exitcode"
)

// runAsPID1 acts as a minimal init when weir is process 1 of a container. It runs this program again as a child,
// forwards signals to it, reaps orphaned processes, and returns the child's exit code.
//
// Process 1 inherits every process whose parent has exited, and must wait for it, or it remains a zombie. The process
// that does weir's real work cannot take on that duty: waiting for arbitrary children would also consume the exit
// statuses of the programs that it has started, and os/exec would miss them.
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
	// The ioctl succeeds only if stdin is a terminal. The child's group then becomes the terminal's foreground group.
	if _, err := unix.IoctlGetTermios(0, platform.GetTermios); err == nil {
		signal.Ignore(syscall.SIGTTOU) // Otherwise the child would be stopped when it takes over the terminal.
		sys.Foreground = true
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
