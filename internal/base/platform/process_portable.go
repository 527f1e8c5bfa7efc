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

// Process is a living process as ps shows it.
type Process struct {
	PID, Parent            int
	Running                bool // it works, or would if it had a core or its disk were faster
	Stopped                bool // by a signal or a debugger
	RSSBytes, VirtualBytes int64
	CPU, Age               time.Duration
	Name                   string
}

// Processes lists the living processes of this machine; none where ps fails.
func Processes() (all []Process) {
	ps := &exec.Cmd{Path: "/bin/ps", Args: []string{"ps", "-A"}, Env: []string{"LC_ALL=C"}}
	ps.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C does not end it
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

// parseProcess reads a line of Processes' ps, unless it is that of a zombie.
func parseProcess(line string) (p Process, ok bool) {
	var state, cpu, age string
	_, err := fmt.Sscan(line, &p.PID, &p.Parent, &state, &p.RSSBytes, &p.VirtualBytes, &cpu, &age)
	if err != nil || state[0] == 'Z' {
		return Process{}, false
	}
	p.Running = strings.Contains("RDU", state[:1]) // macOS says U for Linux's D
	p.Stopped = strings.Contains("Tt", state[:1])
	p.RSSBytes, p.VirtualBytes = p.RSSBytes<<10, p.VirtualBytes<<10
	p.CPU, p.Age, p.Name = parseTime(cpu), parseTime(age), strings.Join(strings.Fields(line)[7:], " ")
	return p, true
}

// parseTime reads [[DAYS-]HOURS:]MINUTES:SECONDS, of which the seconds may have a fraction.
func parseTime(text string) (d time.Duration) {
	parts := strings.Split(strings.Replace(text, "-", ":", 1), ":")
	slices.Reverse(parts)
	units := []time.Duration{time.Second, time.Minute, time.Hour, 24 * time.Hour}
	for i := range min(len(parts), len(units)) {
		n, _ := strconv.ParseFloat(parts[i], 64) // else 0
		d += time.Duration(n * float64(units[i]))
	}
	return d
}

// ParentPIDs maps each living process of this machine to its parent.
func ParentPIDs() map[int]int {
	all := make(map[int]int)
	for _, p := range Processes() {
		all[p.PID] = p.Parent
	}
	return all
}

// IsIdleOnStdin reports whether a process certainly does nothing until its standard input has more. Here that is never known.
func IsIdleOnStdin(int) bool { return false }

// IsReadingStdin reports whether a process waits in a read of its standard input. Here that is never known.
func IsReadingStdin(int) bool { return false }

// IsSleeping reports whether a process and its children wait for something; true also where nobody knows.
func IsSleeping(pid int) bool {
	return !slices.ContainsFunc(Processes(), func(p Process) bool { return p.Running && (p.PID == pid || p.Parent == pid) })
}

// AllStopped reports whether each of the processes has stopped or ended.
func AllStopped(pids []int) bool {
	return !slices.ContainsFunc(Processes(), func(p Process) bool { return !p.Stopped && slices.Contains(pids, p.PID) })
}

// WatchProcess begins to watch a process, which need not be a child. ended reports whether it has ended, and stop ends the watch.
func WatchProcess(pid int) (ended func() bool, stop func(), err error) {
	if _, ok := ParentPIDs()[pid]; !ok {
		return nil, nil, fmt.Errorf("watch process %d: ps does not show it", pid)
	}
	return func() bool { // not by signal 0, which a zombie takes too
		all := ParentPIDs()
		_, lives := all[pid]
		return len(all) > 0 && !lives
	}, func() {}, nil
}

// ResidentBytes is the most memory that this process has had resident: POSIX has no call for what it has now.
func ResidentBytes() int64 { return PeakResidentBytes() }
