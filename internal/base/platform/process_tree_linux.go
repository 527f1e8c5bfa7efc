//go:build linux && !portable

package platform

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// This file finds the processes of a ProcessTree on Linux: a program that weir has started, and all its descendants.
// These processes inherit two markers, an environment variable and a resource limit (see setRlimitMarker). Both contain
// instanceToken, a random number that identifies this weir process.
//
// listMarkedScript prints the PIDs of the processes in all trees of this weir process. It is part of a shell script
// that kills them after weir has died, and in which $token is instanceToken. With -z, grep treats each environment
// variable as a line, so the marker's text in the value of another variable does not match. The script omits -z if grep
// lacks it, as that of BusyBox does, which ends lines at zero bytes anyway.
const listMarkedScript = `{
	echo | grep -qz '' && z=-z
	grep -ls "^Max file locks  *$token[0-9]\{9\} " /proc/[0-9]*/limits
	grep -ls $z "^WEIR_FAMILY_$token=" /proc/[0-9]*/environ
} | while IFS=/ read -r root proc pid file; do echo "$pid"; done`

// setRlimitMarker gives the program a second marker, which identifies descendants that clear or overwrite their
// environment. The marker is stored as the soft limit on file locks, which children inherit but the kernel does not
// enforce (see getrlimit(2)). Processes that the program started before this call have only the environment marker.
func (t *ProcessTree) setRlimitMarker() {
	// The value is instanceToken followed by the tree's nine-digit ID. If this call fails, the environment marker remains.
	_ = unix.Prlimit(t.pid, unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: instanceToken*1e9 + t.id, Max: unix.RLIM_INFINITY}, nil)
}

// canListProcesses reports whether /proc is mounted and belongs to this process's PID namespace (see
// pid_namespaces(7)).
var canListProcesses = sync.OnceValue(func() bool {
	self, _ := os.Readlink("/proc/self")
	return self == strconv.Itoa(os.Getpid())
})

// There are at least 32,768 PIDs, and no machine uses them all up within maxRangeScanAge. The processes of a younger
// tree therefore have PIDs between that of its program and the newest one, and it is enough to inspect that range. If
// the range has maxRangeScanPIDs or more, listing all processes is cheaper.
const (
	maxRangeScanAge  = 250 * time.Millisecond
	maxRangeScanPIDs = 1024
)

// candidates lists the processes that may belong to the tree. A scan can miss a process that forks and exits while the
// scan runs, as a daemon does: the parent is gone when the scan reaches it, and the child is too new to be listed. Each
// scan is therefore followed by one of the PIDs that were allocated meanwhile.
func (t *ProcessTree) candidates() (all []processInfo) {
	if !canListProcesses() {
		return nil
	}
	nextPID := t.pid // the first PID to inspect; 0 to list all processes instead
	if time.Since(t.startedAt) > maxRangeScanAge {
		nextPID = 0
	}
	for scan := range maxScanRounds {
		newestPID := lastPID()
		var pids []int
		switch {
		case nextPID > 0 && nextPID <= newestPID+1 && newestPID-nextPID < maxRangeScanPIDs:
			for pid := nextPID; pid <= newestPID; pid++ {
				pids = append(pids, pid)
			}
		case scan < 2: // List all processes at most twice.
			procs, _ := procfs.AllProcs() // Without /proc, the list is empty.
			for _, p := range procs {
				pids = append(pids, p.PID)
			}
		}
		if len(pids) == 0 {
			break
		}
		for _, pid := range pids {
			if p, ok := t.inspectProcess(pid); ok {
				all = append(all, p)
			}
		}
		if nextPID = newestPID + 1; newestPID == 0 {
			nextPID = 0
		}
	}
	return all
}

// lastPID returns the PID that the kernel allocated most recently, or 0 if it is unknown.
func lastPID() int {
	text, _ := os.ReadFile("/proc/sys/kernel/ns_last_pid")
	pid, _ := strconv.Atoi(string(bytes.TrimSpace(text)))
	return pid
}

// inspectProcess reads the parent, group and marker of a process. ok is false if the process does not exist, is only a
// thread, or cannot belong to the tree.
func (t *ProcessTree) inspectProcess(pid int) (p processInfo, ok bool) {
	var limit unix.Rlimit
	if unix.Prlimit(pid, unix.RLIMIT_LOCKS, nil, &limit) == unix.ESRCH {
		return p, false
	}
	// Reject a process whose limit names another tree. A tree with ID 0 stands for all trees of this weir process.
	if p.hasMarker = limit.Cur/1e9 == instanceToken; p.hasMarker && t.id != 0 && limit.Cur%1e9 != t.id {
		return p, false
	}
	// Indexes of the fields after the command name, where 0 is the third field in proc_pid_stat(5).
	const state, parent, group, numThreads, startTime, exitSignal = 0, 1, 2, 17, 19, 35
	const userTime, systemTime, childUserTime, childSystemTime = 11, 12, 13, 14
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	intField := func(i int) int64 { n, _ := strconv.ParseInt(string(fields[i]), 10, 64); return n }
	// A thread has the exit signal -1. A zombie counts as alive only if it still has other threads.
	if len(fields) <= exitSignal || intField(exitSignal) < 0 || fields[state][0] == 'Z' && intField(numThreads) <= 1 {
		return p, false
	}
	p.pid, p.parent, p.group = pid, int(intField(parent)), int(intField(group))
	p.cpuTime = time.Duration(intField(userTime)+intField(systemTime)+intField(childUserTime)+intField(childSystemTime)) * clockTick
	if p.hasMarker {
		return p, true
	}
	if t.id != 0 && time.Duration(intField(startTime))*clockTick < uptime()-time.Since(t.startedAt)-time.Second {
		return p, false // The process is older than the tree.
	}
	environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	for entry := range bytes.SplitSeq(environ, []byte{0}) {
		if value, found := bytes.CutPrefix(entry, []byte(markerEnvVar+"=")); found {
			p.hasMarker = t.matchesMarker(string(value))
		}
	}
	return p, true
}

// clockTick is the unit of times in /proc (USER_HZ).
const clockTick = 10 * time.Millisecond

// uptime reads the clock that /proc uses for process start times, except that it leaves out time spent suspended. The
// difference can only make a process seem younger than it is, so inspectProcess never wrongly rejects one as older than
// the tree.
func uptime() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // Fails only for an invalid argument.
	return time.Duration(now.Nano())
}
