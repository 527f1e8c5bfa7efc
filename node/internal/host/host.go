// Package host reads resource statistics of this machine, of this process, and of the programs that it runs. It uses
// /proc on Linux, and ps elsewhere. A value that cannot be read is reported as 0. All functions are safe for
// concurrent use.
package host

import (
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/node/api"
)

const (
	// maxProcesses limits how many descendants of this process are inspected, since a program may fork without limit.
	maxProcesses = 1024
	// minIdleFraction is the fraction of its time that a machine must be idle to count as having spare CPU.
	minIdleFraction = 0.15
)

// Machine returns the statistics of this machine. The disk statistics are those of the file system that contains dir.
func Machine(dir string) api.Host {
	h := api.Host{CPUs: runtime.NumCPU()}
	h.Name, _ = os.Hostname()
	h.CPUBusySeconds, h.CPUIdleSeconds = machineCPUSeconds()
	if disk := new(unix.Statfs_t); unix.Statfs(dir, disk) == nil {
		h.DiskBytes, h.DiskFreeBytes = disk.Blocks*uint64(disk.Bsize), disk.Bavail*uint64(disk.Bsize)
	}
	addSystemStats(&h) // uptime, load average, memory and network traffic; on Linux only
	return h
}

// Processes returns this process, followed by its descendants.
func Processes() []api.Process { return listProcesses() }

// MeasureCPU samples CPU usage for d. On a busy machine it may wake up late, and then measures over the longer period.
// used is the average number of CPUs that this process and its programs used meanwhile. saturated reports that they
// cannot get more, because the machine has no spare CPU or their container's quota is exhausted.
func MeasureCPU(d time.Duration) (used float64, saturated bool) {
	startedAt, cpuBefore := time.Now(), processTreeCPUSeconds()
	busy, idle := machineCPUSeconds()
	time.Sleep(d - time.Since(startedAt))
	elapsed := time.Since(startedAt)
	used = max(processTreeCPUSeconds()-cpuBefore, 0) / elapsed.Seconds()
	busyNow, idleNow := machineCPUSeconds()
	// WorkerCount is the number of goroutines that can usefully run in parallel. It is based on GOMAXPROCS, which the Go
	// runtime derives from the cgroup's CPU quota.
	quota := float64(platform.WorkerCount())
	return used, idleNow-idle < minIdleFraction*(busyNow-busy+idleNow-idle) || used > (1-minIdleFraction)*quota
}
