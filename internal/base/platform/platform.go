// Package platform wraps the operating system features that differ between the systems weir runs on. Its files come in
// two kinds of pairs:
//
//   - NAME_linux.go uses features that only Linux has, and NAME_portable.go does the same job with POSIX calls, sh and
//     ps. The build tag "portable" selects the portable files on Linux too, so that they can be tested there.
//   - system_linux.go and system_darwin.go wrap features that both systems have, but under different names.
//
// The package starts no goroutines. It may start sh processes as watchdogs, which outlive this process in order to clean
// up its children after it has died. All functions may be called concurrently.
package platform

import (
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// startMu is read-locked while Start starts a process. BlockFurtherStarts write-locks it and never unlocks it.
var startMu sync.RWMutex

// Start starts cmd, and arranges for the child to receive sig when this process dies. The caller must wait for the
// child with Wait.
func Start(cmd *exec.Cmd, sig syscall.Signal) error {
	startMu.RLock()
	defer startMu.RUnlock()
	return startWithDeathSignal(cmd, sig)
}

// Wait calls cmd.Wait for a process that was started by Start, and then cancels the signal that Start has arranged.
func Wait(cmd *exec.Cmd) error {
	defer cancelDeathSignal(cmd)
	return cmd.Wait()
}

// BlockFurtherStarts makes every later call of Start block forever. Call it when this process is about to exit.
func BlockFurtherStarts() { startMu.Lock() }

// PeakResidentBytes returns the peak resident set size of this process.
func PeakResidentBytes() int64 { return int64(resourceUsage().Maxrss) * maxrssUnitBytes }

// CPUTime returns the user and system CPU time that this process has used.
func CPUTime() time.Duration {
	used := resourceUsage()
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func resourceUsage() (used syscall.Rusage) {
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used) // Fails only for an invalid argument.
	return used
}
