//go:build linux && !portable

package platform

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Parents maps each living process of this machine to its parent.
func Parents() map[int]int {
	all := make(map[int]int)
	stats, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is well formed
	for _, path := range stats {
		text, err := os.ReadFile(path)
		if err != nil {
			continue // it has ended
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err != nil {
			continue
		}
		if parent, ok := parentOf(text); ok {
			all[pid] = parent
		}
	}
	return all
}

// parentOf reads the parent from a process' stat line, of which the name, in brackets, may
// itself hold anything (proc(5)): 42 (sh) S 1 ...
func parentOf(stat []byte) (pid int, ok bool) {
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 2 || string(fields[0]) == "Z" { // a dead one has no children, and may be ours to wait for
		return 0, false
	}
	pid, err := strconv.Atoi(string(fields[1]))
	return pid, err == nil
}

// Asleep reports whether a process and its children wait for something; true also where nobody knows.
func Asleep(pid int) bool {
	if running(pid) {
		return false
	}
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	for _, child := range bytes.Fields(children) {
		if pid, err := strconv.Atoi(string(child)); err == nil && running(pid) {
			return false
		}
	}
	return true
}

// running reports whether a process works, or would if it had a core or its disk were faster (proc_pid_stat(5)).
func running(pid int) bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, state, ok := bytes.Cut(stat[bytes.LastIndexByte(stat, ')')+1:], []byte{' '})
	return ok && (state[0] == 'R' || state[0] == 'D')
}

// Watch begins to watch a process, which need not be a child. ended reports whether it has ended, and stop ends the watch.
func Watch(pid int) (ended func() bool, stop func(), err error) {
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
func ResidentBytes() int64 {
	b, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	fields := strings.Fields(string(b))
	if len(fields) < 2 {
		return 0
	}
	pages, _ := strconv.ParseInt(fields[1], 10, 64)
	return pages * int64(os.Getpagesize())
}
