//go:build linux && !portable

package host

import (
	"os"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/node/api"
)

// clockTicksPerSecond is the unit of CPU times in /proc (USER_HZ, see proc(5)).
const clockTicksPerSecond = 100

// addSystemStats fills in the machine's uptime, load average, memory and network traffic.
func addSystemStats(h *api.Host) {
	if info := new(unix.Sysinfo_t); unix.Sysinfo(info) == nil {
		unit := uint64(info.Unit)
		h.UptimeSeconds, h.Load1 = int64(info.Uptime), float64(info.Loads[0])/(1<<unix.SI_LOAD_SHIFT)
		h.MemoryBytes, h.SwapBytes, h.SwapFreeBytes = uint64(info.Totalram)*unit, uint64(info.Totalswap)*unit, uint64(info.Freeswap)*unit
	}
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return
	}
	if mem, err := fs.Meminfo(); err == nil && mem.MemAvailableBytes != nil {
		h.MemoryFreeBytes = *mem.MemAvailableBytes
	}
	if devices, err := fs.NetDev(); err == nil {
		all := devices.Total()
		h.ReceivedBytes, h.SentBytes = all.RxBytes, all.TxBytes
	}
}

// machineCPUSeconds returns the total busy and idle time of the CPUs on which this process may run.
func machineCPUSeconds() (busy, idle float64) {
	var allowed unix.CPUSet
	fs, err := procfs.NewDefaultFS()
	if err != nil || unix.SchedGetaffinity(0, &allowed) != nil {
		return 0, 0
	}
	stat, _ := fs.Stat()
	for number, cpu := range stat.CPU {
		if allowed.IsSet(int(number)) {
			busy += cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ + cpu.Steal
			idle += cpu.Idle + cpu.Iowait
		}
	}
	return busy, idle
}

// listProcesses returns the resource usage of this process and its descendants, as read from /proc.
func listProcesses() (all []api.Process) {
	for _, p := range readProcessTree() {
		started, _ := p.StartTime()
		all = append(all, api.Process{
			PID: p.PID, Parent: p.PPID, Name: p.Comm, StartedMS: int64(started * 1000),
			CPUSeconds: p.CPUTime(), RSSBytes: int64(p.RSS) * int64(os.Getpagesize()), VirtualBytes: int64(p.VirtualMemory()),
		})
	}
	return all
}

// readProcessTree returns the /proc entries of this process and its descendants, breadth first, up to maxProcesses.
func readProcessTree() (all []procfs.ProcStat) {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	for pids := []int{os.Getpid()}; len(pids) > 0 && len(all) < maxProcesses; pids = pids[1:] {
		p, err := fs.Proc(pids[0])
		if err != nil {
			continue // the process has exited
		}
		if stat, err := p.Stat(); err == nil {
			all, pids = append(all, stat), append(pids, childPIDs(stat)...)
		}
	}
	return all
}

// childPIDs returns the children of p. Linux lists them separately for each thread.
func childPIDs(p procfs.ProcStat) (pids []int) {
	if p.NumThreads == 1 {
		return platform.ChildPIDs(p.PID, p.PID) // The ID of the main thread equals the PID.
	}
	threads, _ := procfs.AllThreads(p.PID) // fails only if the process has exited
	for _, thread := range threads {
		pids = append(pids, platform.ChildPIDs(p.PID, thread.PID)...)
	}
	return pids
}

// processTreeCPUSeconds returns the CPU time of this process and all its descendants, including those that have
// exited.
func processTreeCPUSeconds() (seconds float64) {
	for _, p := range readProcessTree() {
		// CUTime and CSTime are the user and system time of the children that have exited and that p has waited for.
		seconds += p.CPUTime() + float64(p.CUTime+p.CSTime)/clockTicksPerSecond
	}
	return seconds
}
