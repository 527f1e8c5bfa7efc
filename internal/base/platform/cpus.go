package platform

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

// AvailableCPUs is how many AvailableCPUs this process may keep busy: those that it may run on, or its container's quota, rounded up.
// runtime.GOMAXPROCS follows the quota too, but never goes below 2, and users set it for other reasons.
var AvailableCPUs = sync.OnceValue(func() int { return int(min(float64(runtime.NumCPU()), math.Ceil(cpuQuota(os.DirFS("/"))))) })

// cpuQuota returns the lowest quota of the process's cgroup and those above it, in AvailableCPUs. It is infinite where there is none.
func cpuQuota(root fs.FS) float64 {
	read := func(names ...string) string {
		b, _ := fs.ReadFile(root, path.Join(names...)) // a missing file sets no quota
		return string(b)
	}
	quota := math.Inf(1)
	for line := range strings.Lines(read("proc/self/cgroup")) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) < 3 || parts[1] != "" && !slices.Contains(strings.Split(parts[1], ","), "cpu") {
			continue
		}
		for group, last := path.Join("/", parts[2]), ""; group != last; group, last = path.Dir(group), group {
			dir := path.Join("sys/fs/cgroup", parts[1], group)
			// Version 2 has both numbers in one file, and version 1 a file for each.
			if f := strings.Fields(read(dir, "cpu.max") + read(dir, "cpu.cfs_quota_us") + read(dir, "cpu.cfs_period_us")); len(f) == 2 {
				runs, _ := strconv.ParseFloat(f[0], 64) // "max" and -1 mean no quota
				if period, _ := strconv.ParseFloat(f[1], 64); runs > 0 && period > 0 {
					quota = min(quota, runs/period)
				}
			}
		}
	}
	return quota
}

// spareProcs covers the two syncs that a file sink makes at once.
const spareProcs = 2

var spare atomic.Int32

// WorkerCount is how many goroutines should compute at once.
func WorkerCount() int { return max(runtime.GOMAXPROCS(0)-int(spare.Load()), 1) }

// AddSpareProcs raises GOMAXPROCS but not Workers, unless the user has set it. A goroutine keeps its processor for the first part
// of a blocking system call, so on a small machine each fsync would leave the cores idle.
var AddSpareProcs = sync.OnceFunc(func() {
	if os.Getenv("GOMAXPROCS") == "" {
		spare.Store(spareProcs)
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + spareProcs)
	}
})
