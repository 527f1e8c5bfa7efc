package platform

import (
	"cmp"
	"io/fs"
	"math"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

// AvailableCPUs returns how many CPUs this process can keep busy: the number that it may run on, or its container's
// CPU quota rounded up, whichever is lower. runtime.GOMAXPROCS also follows the quota, but is no substitute, because it
// never drops below 2 and users set it for other reasons.
func AvailableCPUs() int { return cmp.Or(int(declaredCPUs.Load()), detectedCPUs()) }

var detectedCPUs = sync.OnceValue(func() int { return int(min(float64(runtime.NumCPU()), math.Ceil(cpuQuota(os.DirFS("/"))))) })

// declaredCPUs is the argument of DeclareCPUs, or 0.
var declaredCPUs atomic.Int32

// DeclareCPUs makes AvailableCPUs return the number that the user has chosen, and WorkerCount no more than that.
func DeclareCPUs(count int) {
	declaredCPUs.Store(int32(count))
	if count < WorkerCount() {
		runtime.GOMAXPROCS(count + int(addedProcs.Load()))
	}
}

// cpuQuota returns the lowest CPU quota of this process's cgroup and its ancestors, in CPUs. It returns +Inf if there
// is no quota.
func cpuQuota(root fs.FS) float64 {
	quota := math.Inf(1)
	for _, dir := range cgroupDirs(root, "cpu") {
		read := func(name string) string { return readSetting(root, dir, name) }
		// cgroup v2 has the quota and the period in one file, and v1 has a file for each.
		if f := strings.Fields(read("cpu.max") + read("cpu.cfs_quota_us") + read("cpu.cfs_period_us")); len(f) == 2 {
			cpuTime, _ := strconv.ParseFloat(f[0], 64) // "max" and -1 mean no quota
			if period, _ := strconv.ParseFloat(f[1], 64); cpuTime > 0 && period > 0 {
				quota = min(quota, cpuTime/period)
			}
		}
	}
	return quota
}

// spareProcs is how much AddSpareProcs adds to GOMAXPROCS, the number of processors (Ps) on which Go's scheduler runs
// goroutines. A file sink can have two fsyncs in progress at a time, and each can occupy a P.
const spareProcs = 2

// addedProcs is how much AddSpareProcs has actually added: 0 or spareProcs.
var addedProcs atomic.Int32

// WorkerCount returns how many CPU-bound goroutines should run in parallel: GOMAXPROCS without the spare Ps.
func WorkerCount() int { return max(runtime.GOMAXPROCS(0)-int(addedProcs.Load()), 1) }

// AddSpareProcs raises GOMAXPROCS, unless the user has set it, without changing WorkerCount. A goroutine that blocks in a
// system call keeps its P until the runtime notices and reassigns it. Without spare Ps, each fsync would therefore leave
// a core idle for a while, which matters on a machine with few cores.
var AddSpareProcs = sync.OnceFunc(func() {
	if os.Getenv("GOMAXPROCS") == "" {
		addedProcs.Store(spareProcs)
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + spareProcs)
	}
})

// ShareCPUs lowers GOMAXPROCS, unless the user has set it, for one of several processes that divide the same work on this
// machine. With a P for every core, each would keep waking threads that find no core free. It must precede AddSpareProcs.
func ShareCPUs(processes int) {
	if os.Getenv("GOMAXPROCS") == "" && processes > 1 {
		runtime.GOMAXPROCS((AvailableCPUs() + processes - 1) / processes)
	}
}
