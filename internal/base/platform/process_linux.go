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
func ChildPIDs(pid, thread int) []int {
	return parsePIDs(readProcFile(threadFile(pid, thread, "children")))
}

func parsePIDs(text string) (pids []int) {
	for field := range strings.FieldsSeq(text) {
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

// isActive reports whether a process is running, runnable or waiting for disk I/O (see proc_pid_stat(5)).
func isActive(pid int) bool { return showsActive(readProcFile(threadFile(pid, pid, "stat"))) }

// showsActive is isActive for the contents of a stat file.
func showsActive(stat string) bool {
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

// TreeResidentBytes returns the memory of a process and its descendants. Shared pages count once, but only if the result would
// otherwise exceed limit: the resident set sizes take microseconds to read, and the proportional ones milliseconds for each GiB.
func TreeResidentBytes(pid int, limit int64) (size int64) {
	residentBytes := make(map[int]int64)
	addTreeResidentBytes(residentBytes, pid)
	for _, bytes := range residentBytes {
		size += bytes
	}
	if size <= limit {
		return size
	}
	for member, bytes := range residentBytes {
		// A process keeps its resident set size if it may not be inspected, as after setuid.
		if proportional, err := proportionalBytes(member); err == nil {
			size += proportional - bytes
		}
	}
	return size
}

// proportionalBytes returns the proportional set size (PSS) of a process, in which a page that n processes share counts 1/n.
func proportionalBytes(pid int) (int64, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return 0, err
	}
	rollup, err := p.ProcSMapsRollup()
	return int64(rollup.Pss), err
}

// addTreeResidentBytes adds the resident set sizes of a process and its descendants to a map, by PID.
func addTreeResidentBytes(residentBytes map[int]int64, pid int) {
	stat := procStat(pid)
	residentBytes[pid] = int64(stat.RSS) * int64(os.Getpagesize())
	threads := []int{pid}
	if stat.NumThreads > 1 { // Each thread has its own list of children.
		entries, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)) // A process that has exited has none.
		threads = nil
		for _, entry := range entries {
			threads = append(threads, parsePIDs(entry.Name())...)
		}
	}
	for _, thread := range threads {
		for _, child := range ChildPIDs(pid, thread) {
			addTreeResidentBytes(residentBytes, child)
		}
	}
}
