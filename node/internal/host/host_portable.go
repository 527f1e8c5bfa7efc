//go:build !linux || portable

package host

import (
	"os"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/node/api"
)

// addSystemStats does nothing, because POSIX has no interface for uptime, load average, memory or network traffic. This
// file collects a machine's statistics on systems other than Linux. The build tag portable lets tests run it on Linux too.
func addSystemStats(*api.Host) {}

// machineCPUSeconds returns zeros, because there is no portable source for the busy and idle time of the CPUs.
func machineCPUSeconds() (busy, idle float64) { return 0, 0 }

// listProcesses returns this process, followed by its descendants in breadth-first order. It stops at maxProcesses,
// because a program may fork without limit.
func listProcesses() (all []api.Process) {
	var queue []platform.Process
	children := make(map[int][]platform.Process)
	for _, p := range platform.Processes() { // runs ps, to list all processes of the machine
		if p.PID == os.Getpid() {
			queue = append(queue, p)
		} else {
			children[p.Parent] = append(children[p.Parent], p)
		}
	}
	for ; len(queue) > 0 && len(all) < maxProcesses; queue = queue[1:] {
		p := queue[0]
		all = append(all, api.Process{
			PID: p.PID, Parent: p.Parent, Name: p.Name, StartedMS: time.Now().Add(-p.Age).UnixMilli(),
			CPUSeconds: p.CPU.Seconds(), RSSBytes: p.RSSBytes, VirtualBytes: p.VirtualBytes,
		})
		queue = append(queue, children[p.PID]...)
	}
	return all
}

// processTreeCPUSeconds returns the CPU time of this process, of the children that it has reaped, and of its live
// descendants.
func processTreeCPUSeconds() (seconds float64) {
	for _, p := range listProcesses() {
		if p.PID != os.Getpid() {
			seconds += p.CPUSeconds
		}
	}
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var used syscall.Rusage
		_ = syscall.Getrusage(who, &used) // fails only for an invalid argument
		seconds += time.Duration(used.Utime.Nano() + used.Stime.Nano()).Seconds()
	}
	return seconds
}
