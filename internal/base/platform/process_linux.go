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

// ParentPIDs maps each living process of this machine to its parent.
func ParentPIDs() map[int]int {
	all := make(map[int]int)
	processes, _ := procfs.AllProcs() // without /proc nothing is known
	for _, p := range processes {
		if stat, err := p.Stat(); err == nil && stat.State != "Z" { // a zombie has no children, and may be ours to wait for
			all[stat.PID] = stat.PPID
		}
	}
	return all
}

// ChildPIDs lists the processes that one thread of a process has started. The first thread has the number of its process.
func ChildPIDs(pid, thread int) (pids []int) {
	for field := range strings.FieldsSeq(readProc(fmt.Sprintf("/proc/%d/task/%d/children", pid, thread))) {
		if child, err := strconv.Atoi(field); err == nil {
			pids = append(pids, child)
		}
	}
	return pids
}

// IsSleeping reports whether a process and its children wait for something; true also where nobody knows.
func IsSleeping(pid int) bool {
	return !running(pid) && !slices.ContainsFunc(ChildPIDs(pid, pid), running)
}

// IsIdleOnStdin reports whether a process certainly does nothing until its standard input has more: it has one thread, which waits in
// read(2), and no child.
func IsIdleOnStdin(pid int) bool {
	return threadReadsInput(pid, strconv.Itoa(pid)) && statOf(pid).NumThreads == 1 && len(ChildPIDs(pid, pid)) == 0
}

// IsReadingStdin reports whether some thread of a process waits in a read of its standard input, or else each of its children does.
func IsReadingStdin(pid int) bool {
	if threadReadsInput(pid, strconv.Itoa(pid)) {
		return true
	}
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)) // It may have ended.
	if slices.ContainsFunc(threads, func(t os.DirEntry) bool { return threadReadsInput(pid, t.Name()) }) {
		return true
	}
	children := ChildPIDs(pid, pid)
	return len(children) > 0 && !slices.ContainsFunc(children, func(child int) bool { return !IsReadingStdin(child) })
}

func threadReadsInput(pid int, thread string) bool {
	call, args, _ := strings.Cut(readProc(fmt.Sprintf("/proc/%d/task/%s/syscall", pid, thread)), " ")
	return (call == strconv.Itoa(unix.SYS_READ) || call == strconv.Itoa(unix.SYS_READV)) && strings.HasPrefix(args, "0x0 ")
}

// running reports whether a process works, or would if it had a core or its disk were faster (proc_pid_stat(5)).
func running(pid int) bool {
	stat := readProc(fmt.Sprintf("/proc/%d/stat", pid))
	state := stat[strings.LastIndexByte(stat, ')')+1:] // The name before it may have any characters.
	return strings.HasPrefix(state, " R") || strings.HasPrefix(state, " D")
}

// readProc returns a file of /proc, or "" if its process has ended or hides it. It takes a third of the time of os.ReadFile, which
// counts where it follows each answer of a program.
func readProc(path string) string {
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

// AllStopped reports whether each of the processes has stopped or ended, with all its threads.
func AllStopped(pids []int) bool {
	for _, pid := range pids {
		threads, _ := procfs.AllThreads(pid) // it has ended
		for _, thread := range threads {
			if stat, err := thread.Stat(); err == nil && !strings.Contains("TtZX", stat.State) {
				return false
			}
		}
	}
	return true
}

// statOf is the zero value for a process that has ended.
func statOf(pid int) (stat procfs.ProcStat) {
	if p, err := procfs.NewProc(pid); err == nil {
		stat, _ = p.Stat()
	}
	return stat
}

// WatchProcess begins to watch a process, which need not be a child. ended reports whether it has ended, and stop ends the watch.
func WatchProcess(pid int) (ended func() bool, stop func(), err error) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("watch process %d: %w", pid, err)
	}
	return func() bool {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return err == nil && n > 0
	}, func() { _ = unix.Close(fd) }, nil
}

// ResidentBytes is the resident memory of this process; 0: unknown.
func ResidentBytes() int64 { return int64(statOf(os.Getpid()).RSS) * int64(os.Getpagesize()) }
