//go:build linux && !portable

package platform

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// ParentPIDs maps the PID of each live process on this machine to the PID of its parent.
func ParentPIDs() map[int]int {
	all := make(map[int]int)
	processes, _ := procfs.AllProcs() // Without /proc, the map stays empty.
	for _, p := range processes {
		// Skip zombies. They have already exited and have no children, and may only be waiting for this process to reap them.
		if stat, err := p.Stat(); err == nil && stat.State != "Z" {
			all[stat.PID] = stat.PPID
		}
	}
	return all
}

// ChildPIDs lists the processes that one thread of a process has started. The main thread's ID equals the PID.
func ChildPIDs(pid, thread int) (pids []int) {
	for field := range strings.FieldsSeq(readProcFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, thread))) {
		if child, err := strconv.Atoi(field); err == nil {
			pids = append(pids, child)
		}
	}
	return pids
}

// IsSleeping reports whether a process and its children are all waiting for an event other than disk I/O. It also
// returns true if their state is unknown.
func IsSleeping(pid int) bool {
	return !isActive(pid) && !slices.ContainsFunc(ChildPIDs(pid, pid), isActive)
}

// IsIdleOnStdin reports whether a process will certainly do nothing until more input arrives: it has no children, and
// its only thread is blocked in read(2) on stdin.
func IsIdleOnStdin(pid int) bool {
	return isThreadReadingStdin(pid, strconv.Itoa(pid)) && procStat(pid).NumThreads == 1 && len(ChildPIDs(pid, pid)) == 0
}

// IsReadingStdin reports whether some thread of a process is blocked reading stdin. A process with children, such as a
// shell, also counts as reading if all its children do.
func IsReadingStdin(pid int) bool {
	if isThreadReadingStdin(pid, strconv.Itoa(pid)) {
		return true
	}
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)) // The process may have exited.
	if slices.ContainsFunc(threads, func(t os.DirEntry) bool { return isThreadReadingStdin(pid, t.Name()) }) {
		return true
	}
	children := ChildPIDs(pid, pid)
	return len(children) > 0 && !slices.ContainsFunc(children, func(child int) bool { return !IsReadingStdin(child) })
}

func isThreadReadingStdin(pid int, thread string) bool {
	call, args, _ := strings.Cut(readProcFile(fmt.Sprintf("/proc/%d/task/%s/syscall", pid, thread)), " ")
	// The first argument of the call, "0x0", is the descriptor of stdin.
	return (call == strconv.Itoa(unix.SYS_READ) || call == strconv.Itoa(unix.SYS_READV)) && strings.HasPrefix(args, "0x0 ")
}

// isActive reports whether a process is running, runnable or waiting for disk I/O (see proc_pid_stat(5)).
func isActive(pid int) bool {
	stat := readProcFile(fmt.Sprintf("/proc/%d/stat", pid))
	state := stat[strings.LastIndexByte(stat, ')')+1:] // The command name before the state may contain any character.
	return strings.HasPrefix(state, " R") || strings.HasPrefix(state, " D")
}

// readProcFile returns the contents of a file in /proc, or "" if the process has exited or denies access. It takes a
// third of the time of os.ReadFile. That matters, because weir may inspect a user's program after each line of output.
func readProcFile(path string) string {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(fd)
	var text strings.Builder
	var buf [1024]byte
	for {
		n, err := unix.Read(fd, buf[:])
		if n <= 0 && err != unix.EINTR {
			return text.String()
		}
		text.Write(buf[:max(n, 0)])
	}
}

// AllStopped reports whether every thread of the given processes has been stopped or has exited.
func AllStopped(pids []int) bool {
	for _, pid := range pids {
		threads, _ := procfs.AllThreads(pid) // An error means that the process has exited.
		for _, thread := range threads {
			if stat, err := thread.Stat(); err == nil && !strings.Contains("TtZX", stat.State) { // stopped, traced, zombie or dead
				return false
			}
		}
	}
	return true
}

// procStat returns the contents of /proc/PID/stat, or the zero value if the process has exited.
func procStat(pid int) (stat procfs.ProcStat) {
	if p, err := procfs.NewProc(pid); err == nil {
		stat, _ = p.Stat()
	}
	return stat
}

// WatchProcess starts to watch a process, which need not be a child. hasExited reports, without blocking, whether the
// process has exited. stop releases the watch.
func WatchProcess(pid int) (hasExited func() bool, stop func(), err error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("watch process %d: %w", pid, err)
	}
	return func() bool {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return err == nil && n > 0
	}, func() { _ = unix.Close(fd) }, nil
}

// ResidentBytes returns the resident set size of this process, or 0 if it is unknown.
func ResidentBytes() int64 { return int64(procStat(os.Getpid()).RSS) * int64(os.Getpagesize()) }
