//go:build linux && !portable

package host

import (
	"os"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"weir/internal/base/platform"
	"weir/node/api"
)

// ticks is how many units of CPU time make a second in /proc (USER_HZ, proc(5)).
const ticks = 100

// addFigures adds uptime, load, memory and traffic.
func addFigures(h *api.Host) {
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

// machineCPU returns for how many seconds the CPUs that this process may use have worked, and rested.
func machineCPU() (busy, idle float64) {
	var ours unix.CPUSet
	fs, err := procfs.NewDefaultFS()
	if err != nil || unix.SchedGetaffinity(0, &ours) != nil {
		return 0, 0
	}
	stat, _ := fs.Stat()
	for number, cpu := range stat.CPU {
		if ours.IsSet(int(number)) {
			busy += cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ + cpu.Steal
			idle += cpu.Idle + cpu.Iowait
		}
	}
	return busy, idle
}

func processes() (all []api.Process) {
	for _, p := range tree() {
		started, _ := p.StartTime()
		all = append(all, api.Process{
			PID: p.PID, Parent: p.PPID, Name: p.Comm, StartedMS: int64(started * 1000),
			CPUSeconds: p.CPUTime(), RSSBytes: int64(p.RSS) * int64(os.Getpagesize()), VirtualBytes: int64(p.VirtualMemory()),
		})
	}
	return all
}

// tree reads this process and those below it.
func tree() (all []procfs.ProcStat) {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	for pids := []int{os.Getpid()}; len(pids) > 0 && len(all) < processesMax; pids = pids[1:] {
		p, err := fs.Proc(pids[0])
		if err != nil {
			continue // the process has ended
		}
		if stat, err := p.Stat(); err == nil {
			all, pids = append(all, stat), append(pids, children(stat)...)
		}
	}
	return all
}

func children(p procfs.ProcStat) (pids []int) {
	if p.NumThreads == 1 {
		return platform.ChildPIDs(p.PID, p.PID)
	}
	threads, _ := procfs.AllThreads(p.PID) // the process has ended
	for _, thread := range threads {
		pids = append(pids, platform.ChildPIDs(p.PID, thread.PID)...)
	}
	return pids
}

// treeCPU returns the CPU seconds of this process and of all its programs, also of those that have ended.
func treeCPU() (seconds float64) {
	for _, p := range tree() {
		seconds += p.CPUTime() + float64(p.CUTime+p.CSTime)/ticks
	}
	return seconds
}
