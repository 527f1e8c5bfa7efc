//go:build !linux || portable

package platform

import (
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Process describes a live process. On systems without Linux's /proc, weir gets this information by running ps.
type Process struct {
	PID, Parent            int
	Running                bool // running, runnable or waiting for disk I/O
	Stopped                bool // stopped by a signal or a debugger
	RSSBytes, VirtualBytes int64
	CPU, Age               time.Duration // the CPU time that the process has used, and the time since it started
	Name                   string
}

// Processes lists the live processes on this machine. It returns nil if ps fails.
func Processes() (all []Process) {
	ps := &exec.Cmd{Path: "/bin/ps", Args: []string{"ps", "-A"}, Env: []string{"LC_ALL=C"}}
	ps.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // In its own process group, ps is not killed by Ctrl-C.
	for _, column := range []string{"pid", "ppid", "state", "rss", "vsz", "time", "etime", "ucomm"} {
		ps.Args = append(ps.Args, "-o", column+"=")
	}
	out, err := ps.Output()
	if err != nil {
		return nil
	}
	for line := range strings.Lines(string(out)) {
		if p, ok := parseProcess(line); ok && p.PID != ps.Process.Pid {
			all = append(all, p)
		}
	}
	return all
}

// parseProcess parses one line of the ps output that Processes requests. ok is false for a zombie or a malformed line.
func parseProcess(line string) (p Process, ok bool) {
	var state, cpu, age string
	_, err := fmt.Sscan(line, &p.PID, &p.Parent, &state, &p.RSSBytes, &p.VirtualBytes, &cpu, &age)
	if err != nil || state[0] == 'Z' {
		return Process{}, false
	}
	p.Running = strings.Contains("RDU", state[:1]) // State U on macOS corresponds to D on Linux.
	p.Stopped = strings.Contains("Tt", state[:1])
	p.RSSBytes, p.VirtualBytes = p.RSSBytes<<10, p.VirtualBytes<<10
	p.CPU, p.Age, p.Name = parsePSDuration(cpu), parsePSDuration(age), strings.Join(strings.Fields(line)[7:], " ")
	return p, true
}

// parsePSDuration parses [[DAYS-]HOURS:]MINUTES:SECONDS, where the seconds may have a fraction.
func parsePSDuration(text string) (d time.Duration) {
	parts := strings.Split(strings.Replace(text, "-", ":", 1), ":")
	slices.Reverse(parts)
	units := []time.Duration{time.Second, time.Minute, time.Hour, 24 * time.Hour}
	for i := range min(len(parts), len(units)) {
		n, _ := strconv.ParseFloat(parts[i], 64) // A malformed part counts as 0.
		d += time.Duration(n * float64(units[i]))
	}
	return d
}

// ParentPIDs maps the PID of each live process on this machine to the PID of its parent.
func ParentPIDs() map[int]int {
	all := make(map[int]int)
	for _, p := range Processes() {
		all[p.PID] = p.Parent
	}
	return all
}

// IsSleeping reports whether a process and its children are all waiting for some event. It also returns true if their
// state is unknown.
func IsSleeping(pid int) bool {
	return !slices.ContainsFunc(Processes(), func(p Process) bool { return p.Running && (p.PID == pid || p.Parent == pid) })
}

// AllStopped reports whether each of the given processes has been stopped or has exited.
func AllStopped(pids []int) bool {
	return !slices.ContainsFunc(Processes(), func(p Process) bool { return !p.Stopped && slices.Contains(pids, p.PID) })
}

// WatchProcess starts to watch a process, which need not be a child. hasExited reports whether the process has exited.
// stop releases the watch.
func WatchProcess(pid int) (hasExited func() bool, stop func(), err error) {
	if _, ok := ParentPIDs()[pid]; !ok {
		return nil, nil, fmt.Errorf("watch process %d: ps does not show it", pid)
	}
	// Each call runs ps again. The cheaper test, kill(pid, 0), would not work, because it also succeeds for a zombie.
	return func() bool {
		all := ParentPIDs()
		_, isAlive := all[pid]
		return len(all) > 0 && !isAlive
	}, func() {}, nil
}

// ResidentBytes approximates the resident set size of this process by its peak, because POSIX has no call for the current
// size. The Linux version returns the current size.
func ResidentBytes() int64 { return PeakResidentBytes() }

// TreeResidentBytes adds up the resident set sizes of a process and its descendants. Unlike the Linux version, it counts shared
// pages repeatedly at any limit, because ps does not report them.
func TreeResidentBytes(pid int, _ int64) (size int64) {
	children, tree := make(map[int][]Process), []Process{}
	for _, p := range Processes() {
		if p.PID == pid {
			tree = append(tree, p)
		} else {
			children[p.Parent] = append(children[p.Parent], p)
		}
	}
	for i := 0; i < len(tree); i++ {
		size += tree[i].RSSBytes
		tree = append(tree, children[tree[i].PID]...)
		delete(children, tree[i].PID)
	}
	return size
}
