// Package platform holds what weir asks of the operating system where systems differ. It has two kinds of files:
//
//   - NAME_linux.go uses what only Linux has, and NAME_portable.go does the same job with POSIX calls, sh and ps. The build tag
//     portable selects the second on Linux too, so that it can be tested there.
//   - system_linux.go and system_darwin.go hold what both systems have, each under a name of its own.
//
// The package starts no goroutines, but shells that clean up when this process has died.
// All functions may be called concurrently.
package platform

import (
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// starting is read-locked while Start starts a process.
var starting sync.RWMutex

// Start starts cmd, whose process gets sig when this one dies. Wait for it with Wait.
func Start(cmd *exec.Cmd, sig syscall.Signal) error {
	starting.RLock()
	defer starting.RUnlock()
	return start(cmd, sig)
}

// Wait is cmd.Wait for a process of Start.
func Wait(cmd *exec.Cmd) error {
	defer forget(cmd)
	return cmd.Wait()
}

// BlockFurtherStarts makes every later Start block for good. It is for a process that is about to exit.
func BlockFurtherStarts() { starting.Lock() }

// PeakResidentBytes is the most memory that this process has had resident.
func PeakResidentBytes() int64 { return int64(usage().Maxrss) * maxrssBytes }

// CPUTime is the user and system time that this process has used.
func CPUTime() time.Duration {
	used := usage()
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func usage() (used syscall.Rusage) {
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used) // It fails only for a wrong argument.
	return used
}
