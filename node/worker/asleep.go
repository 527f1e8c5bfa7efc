package worker

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"time"
)

// restless is how long we wait after the last answer for a process to sleep. One that can run gets a core sooner, even
// on a busy machine.
const restless = 100 * time.Millisecond

// sleeps waits until a process and its children sleep, since they have no more to print; false: they work on after limit. Without
// it, a program that printed two lines for one would seem done while it works on its last line.
func sleeps(pid int, limit time.Duration) bool {
	wait := 10 * time.Microsecond
	for began := time.Now(); !asleep(pid); wait *= 2 {
		left := limit - time.Since(began)
		if left <= 0 {
			return false
		}
		time.Sleep(min(wait, left))
	}
	return true
}

// asleep reports whether a process and its children wait for something; true also where nobody knows.
func asleep(pid int) bool {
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
