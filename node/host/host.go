// Package host, which programs that use weir do not need, reads the figures of this machine, of this process and of the programs that it
// runs, from Linux's /proc, or elsewhere from ps. A figure that cannot be read is 0. All functions may be called concurrently.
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
	// processesMax is how many processes of a node are looked at: a program may fork without end.
	processesMax = 1024
	// idleLeast is the share of its time that a machine must be idle to have CPU left.
	idleLeast = 0.15
)

// Machine returns the figures of this machine, with the disk that has dir.
func Machine(dir string) api.Host {
	h := api.Host{CPUs: runtime.NumCPU()}
	h.Name, _ = os.Hostname()
	h.CPUBusySeconds, h.CPUIdleSeconds = machineCPU()
	if disk := new(unix.Statfs_t); unix.Statfs(dir, disk) == nil {
		h.DiskBytes, h.DiskFreeBytes = disk.Blocks*uint64(disk.Bsize), disk.Bavail*uint64(disk.Bsize)
	}
	addFigures(&h)
	return h
}

// Processes returns this process, and then those below it.
func Processes() []api.Process { return processes() }

// MeasureCPU takes so long, and longer on a busy machine. It says how many CPUs this process and its programs have used meanwhile, and
// whether they can get no more: the machine has none left, or the quota of their container is spent.
func MeasureCPU(d time.Duration) (used float64, spent bool) {
	began, own := time.Now(), treeCPU()
	busy, idle := machineCPU()
	time.Sleep(d - time.Since(began))
	took := time.Since(began)
	used = max(treeCPU()-own, 0) / took.Seconds()
	busyNow, idleNow := machineCPU()
	quota := float64(platform.WorkerCount()) // Go takes it from the cgroup
	return used, idleNow-idle < idleLeast*(busyNow-busy+idleNow-idle) || used > (1-idleLeast)*quota
}
