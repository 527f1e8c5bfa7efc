//go:build !linux || portable

package platform

import (
	"os"
	"runtime"
)

// HasCheapProcessState is false, because each question about a process runs ps.
const HasCheapProcessState = false

// StdinStateOf reports whether a process is waiting for data from a pipe. This system cannot tell.
func StdinStateOf(int, *os.File) StdinState { return StdinUnknown }

// IsIdleOnStdin reports whether a process will certainly do nothing until more input arrives. This system cannot tell,
// so the result is always false.
func IsIdleOnStdin(int) bool { return false }

// IsReadingStdin reports whether a process is blocked reading stdin. This system cannot tell, so the result is always
// false.
func IsReadingStdin(int) bool { return false }

// IdleWatcher tells whether one process has finished its work. It is not safe for concurrent use.
type IdleWatcher struct{ pid int }

// NewIdleWatcher returns a watcher for a process. The caller must close it.
func NewIdleWatcher(pid int) *IdleWatcher { return &IdleWatcher{pid: pid} }

// IsReadingStdin is like the function IsReadingStdin.
func (w *IdleWatcher) IsReadingStdin() bool { return IsReadingStdin(w.pid) }

// IsSleeping is like the function IsSleeping.
func (w *IdleWatcher) IsSleeping() bool { return IsSleeping(w.pid) }

// Close does nothing, because the watcher holds no files.
func (*IdleWatcher) Close() {}

// YieldCPU lets other goroutines run. POSIX has sched_yield(2), but Go offers no portable way to call it.
func YieldCPU() { runtime.Gosched() }
