//go:build linux && !portable

package platform

// This file finds out from /proc whether a program is waiting for input. /proc/PID/task/TID/syscall shows the system
// call in which a thread is blocked, with its arguments. Reading it needs the permission to trace the process, which a
// parent normally has.

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// HasCheapProcessState is true, because an IdleWatcher responds within microseconds.
const HasCheapProcessState = true

// Values of blockedCall.number that are not system calls.
const (
	threadRunning    = -1 // also a thread that is blocked outside a system call, as in a page fault
	threadUnreadable = -2 // the thread has exited, or denies access
)

// blockedCall is the system call in which a thread is blocked.
type blockedCall struct {
	number   int
	firstArg uint64
}

// parseBlockedCall parses the contents of a syscall file (see proc_pid_syscall(5)).
func parseBlockedCall(text string) blockedCall {
	if text == "" {
		return blockedCall{number: threadUnreadable}
	}
	numberText, args, _ := strings.Cut(text, " ")
	if numberText == "running\n" {
		return blockedCall{number: threadRunning}
	}
	argText, _, _ := strings.Cut(args, " ")
	number, numberErr := strconv.Atoi(numberText)
	arg, argErr := strconv.ParseUint(argText, 0, 64)
	if numberErr != nil || argErr != nil {
		return blockedCall{number: threadUnreadable}
	}
	return blockedCall{number, arg}
}

func (c blockedCall) isRead() bool {
	return c.number == unix.SYS_READ || c.number == unix.SYS_READV || c.number == unix.SYS_SPLICE
}

func (c blockedCall) readsStdin() bool { return c.isRead() && c.firstArg == 0 }

func threadFile(pid, thread int, name string) string {
	return fmt.Sprintf("/proc/%d/task/%d/%s", pid, thread, name)
}

func blockedCallOf(pid, thread int) blockedCall {
	return parseBlockedCall(readProcFile(threadFile(pid, thread, "syscall")))
}

// threadIDs lists the threads of a process. The main thread is first, even if the process has exited.
func threadIDs(pid int) []int {
	ids := []int{pid}
	entries, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, entry := range entries {
		if id, err := strconv.Atoi(entry.Name()); err == nil && id != pid {
			ids = append(ids, id)
		}
	}
	return ids
}

// pipeInode returns the inode of the pipe that a process has open as fd, or 0 if fd is not a pipe.
func pipeInode(pid int, fd uint64) uint64 {
	target, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", pid, fd))
	inode, _ := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(target, "pipe:["), "]"), 10, 64)
	return inode
}

// StdinStateOf reports whether a process is waiting for data from a pipe, of which the caller has one end. If the
// process has passed the pipe on to a child, as a shell does, the result is that of its least ready child. Every stage
// of a shell pipeline must thus be waiting.
func StdinStateOf(pid int, pipe *os.File) StdinState {
	info, err := pipe.Stat()
	if err != nil {
		return StdinUnknown
	}
	return stdinState(pid, info.Sys().(*syscall.Stat_t).Ino)
}

func stdinState(pid int, inode uint64) StdinState {
	// A shell that is still running may have started only the first stages of its pipeline.
	mainCall := blockedCallOf(pid, pid).number
	mayStartChild := mainCall == threadRunning || mainCall == unix.SYS_CLONE
	own := StdinIgnored
	var children []int
	for _, thread := range threadIDs(pid) {
		if own = max(own, threadStdinState(pid, thread, inode)); own == StdinAwaited {
			return own
		}
		children = append(children, ChildPIDs(pid, thread)...)
	}
	leastReady, isPassedOn := StdinAwaited, false
	for _, child := range children {
		if childInode := pipeInode(child, 0); childInode != 0 { // A shell's background jobs read /dev/null.
			isPassedOn = isPassedOn || childInode == inode
			leastReady = min(leastReady, stdinState(child, childInode))
			if pipeInode(child, 0) == 0 { // The child has exited meanwhile, so its state was unreadable.
				leastReady = StdinIgnored
			}
		}
	}
	if !isPassedOn || mayStartChild {
		return own
	}
	return max(own, leastReady)
}

func threadStdinState(pid, thread int, inode uint64) StdinState {
	call := blockedCallOf(pid, thread)
	switch {
	case call.number == threadUnreadable && thread == pid:
		return StdinUnknown
	case call.number < 0:
		return StdinIgnored
	case call.isRead() && pipeInode(pid, call.firstArg) == inode:
		return StdinAwaited
	}
	// The numbers of the polling calls differ between architectures, so identify them by the kernel function that waits.
	switch function := readProcFile(threadFile(pid, thread, "wchan")); {
	case strings.Contains(function, "ep_poll") || strings.Contains(function, "epoll"):
		if strings.Contains(readProcFile(fmt.Sprintf("/proc/%d/fdinfo/%d", pid, call.firstArg)), fmt.Sprintf(" ino:%x ", inode)) {
			return StdinAwaited
		}
	case strings.Contains(function, "poll") || strings.Contains(function, "select"):
		return StdinUnknown
	}
	return StdinIgnored
}

// IsIdleOnStdin reports whether a process will certainly do nothing until more input arrives. The process has only one
// thread, and that is either blocked in read(2) on stdin without having children, or waits for children that are idle.
func IsIdleOnStdin(pid int) bool {
	if procStat(pid).NumThreads != 1 {
		return false
	}
	call, children := blockedCallOf(pid, pid), ChildPIDs(pid, pid)
	if len(children) == 0 {
		return call.readsStdin()
	}
	awaitsChild := call.number == unix.SYS_WAIT4 || call.number == unix.SYS_WAITID
	return awaitsChild && !slices.ContainsFunc(children, func(child int) bool { return !IsIdleOnStdin(child) })
}

// IsReadingStdin reports whether some thread of a process is blocked reading stdin, or the process has children and the
// same is true of each of them.
func IsReadingStdin(pid int) bool { return findStdinReaders(pid) != nil }

// findStdinReaders returns the syscall file of a thread of the process that is blocked reading stdin. If there is none,
// but each child has such readers, it returns theirs. Otherwise it returns nil.
func findStdinReaders(pid int) (paths []string) {
	for _, thread := range threadIDs(pid) {
		if blockedCallOf(pid, thread).readsStdin() {
			return []string{threadFile(pid, thread, "syscall")}
		}
	}
	for _, child := range ChildPIDs(pid, pid) {
		readers := findStdinReaders(child)
		if readers == nil {
			return nil
		}
		paths = append(paths, readers...)
	}
	return paths
}

// IdleWatcher tells whether one process has finished its work. It is meant to be asked after each line that the process
// prints, and keeps its files in /proc open, because opening one costs several times as much as reading it. It is not
// safe for concurrent use.
type IdleWatcher struct {
	pid            int
	stat, children procFile
	readers        []procFile // the syscall files of the threads that were last seen reading stdin
	mainIsReader   bool       // readers consists of the main thread
	mainIsBlocked  bool       // the last call of IsReadingStdin saw the main thread blocked
}

// NewIdleWatcher returns a watcher for a process. The caller must close it.
func NewIdleWatcher(pid int) *IdleWatcher {
	return &IdleWatcher{pid: pid, stat: openProcFile(threadFile(pid, pid, "stat")), children: openProcFile(threadFile(pid, pid, "children"))}
}

// IsReadingStdin is like the function IsReadingStdin.
func (w *IdleWatcher) IsReadingStdin() bool {
	w.mainIsBlocked = false
	stillReading := len(w.readers) > 0
	for _, file := range w.readers {
		call := parseBlockedCall(file.read())
		if call.number == threadRunning {
			return false
		}
		stillReading = stillReading && call.readsStdin()
	}
	if !stillReading { // Another thread may have taken over, as happens in a Go program.
		paths := findStdinReaders(w.pid)
		if paths == nil {
			return false
		}
		w.closeReaders()
		for _, path := range paths {
			w.readers = append(w.readers, openProcFile(path))
		}
		w.mainIsReader = paths[0] == threadFile(w.pid, w.pid, "syscall")
	}
	w.mainIsBlocked = w.mainIsReader
	return true
}

// IsSleeping is like the function IsSleeping. Directly after IsReadingStdin, it reuses what that call has seen.
func (w *IdleWatcher) IsSleeping() bool {
	mainIsBlocked := w.mainIsBlocked
	w.mainIsBlocked = false
	return (mainIsBlocked || !showsActive(w.stat.read())) && !slices.ContainsFunc(parsePIDs(w.children.read()), isActive)
}

// Close closes the watcher's files.
func (w *IdleWatcher) Close() {
	w.closeReaders()
	w.stat.close()
	w.children.close()
}

func (w *IdleWatcher) closeReaders() {
	for _, file := range w.readers {
		file.close()
	}
	w.readers = nil
}

// procFile is the descriptor of a file in /proc, or -1 if the file could not be opened.
type procFile int

func openProcFile(path string) procFile {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1
	}
	return procFile(fd)
}

// read returns the first 512 bytes of the file's current contents, or "" if the process has exited or denies access.
func (f procFile) read() string {
	var buf [512]byte
	n, _ := unix.Pread(int(f), buf[:], 0)
	return string(buf[:max(n, 0)])
}

func (f procFile) close() { _ = unix.Close(int(f)) } // The file was only read, so an error does not matter.

// YieldCPU lets the other runnable threads on this CPU run, such as those of a program that this thread has preempted.
func YieldCPU() { _, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) } // sched_yield(2) cannot fail.
