//go:build !linux || portable

package host

import (
	"os"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/node/api"
)

// addFigures adds nothing: POSIX does not tell uptime, load, memory or traffic.
func addFigures(*api.Host) {}

// machineCPU does not know how long the CPUs have worked and rested.
func machineCPU() (busy, idle float64) { return 0, 0 }

func processes() (all []api.Process) {
	var next []platform.Process
	children := make(map[int][]platform.Process)
	for _, p := range platform.Processes() {
		if p.PID == os.Getpid() {
			next = append(next, p)
		} else {
			children[p.Parent] = append(children[p.Parent], p)
		}
	}
	for ; len(next) > 0 && len(all) < processesMax; next = next[1:] {
		p := next[0]
		all = append(all, api.Process{
			PID: p.PID, Parent: p.Parent, Name: p.Name, StartedMS: time.Now().Add(-p.Age).UnixMilli(),
			CPUSeconds: p.CPU.Seconds(), RSSBytes: p.RSSBytes, VirtualBytes: p.VirtualBytes,
		})
		next = append(next, children[p.PID]...)
	}
	return all
}

// treeCPU returns the CPU seconds of this process, of the programs that it has waited for, and of the processes that live below it.
func treeCPU() (seconds float64) {
	for _, p := range processes() {
		if p.PID != os.Getpid() {
			seconds += p.CPUSeconds
		}
	}
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var used syscall.Rusage
		_ = syscall.Getrusage(who, &used) // fails for a wrong argument only
		seconds += time.Duration(used.Utime.Nano() + used.Stime.Nano()).Seconds()
	}
	return seconds
}
