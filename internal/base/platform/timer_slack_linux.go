//go:build linux && !portable

package platform

import (
	"syscall"
	"time"
)

// coarseTimerSlack is how late the kernel may end a sleep. The timers of an idle Go process are no more precise anyway.
const coarseTimerSlack = time.Millisecond

// UseCoarseTimers saves CPU time where busy Go processes outnumber the cores. In each of them, the runtime's monitor thread
// wakes as often as every 20 µs, and preempts another process to do so.
//
// Child processes inherit the setting, so a process that runs users' programs must not call it. It has no effect in a
// binary that uses cgo.
func UseCoarseTimers() {
	_, _, _ = syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(coarseTimerSlack), 0)
}
