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

// markedScript prints the processes with a mark of $token, but none that only has its text in the value of another variable.
// A grep without -z, as that of BusyBox, ends a line at a zero byte anyway.
const markedScript = `{
	echo | grep -qz '' && z=-z
	grep -ls "^Max file locks  *$token[0-9]\{9\} " /proc/[0-9]*/limits
	grep -ls $z "^WEIR_FAMILY_$token=" /proc/[0-9]*/environ
} | while IFS=/ read -r root proc pid file; do echo "$pid"; done`

// mark gives the program a second mark, for descendants that clear or overwrite their environment: its soft limit of file locks,
// which the kernel passes on and does not enforce (getrlimit(2)). What the program has started before has only the first mark.
func (f *ProcessTree) mark() {
	_ = unix.Prlimit(f.pid, unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: token*1e9 + f.number, Max: unix.RLIM_INFINITY}, nil) // likewise
}

// seesProcesses reports whether /proc is there, and has the numbers that this process has for others (pid_namespaces(7)).
var seesProcesses = sync.OnceValue(func() bool {
	self, _ := os.Readlink("/proc/self")
	return self == strconv.Itoa(os.Getpid())
})

// A tree is young if the kernel cannot have given out all numbers, at least 32,768, since it began. Then only those that were given
// out since are looked at, unless a list of all processes is cheaper.
const (
	youngTime    = 250 * time.Millisecond
	youngNumbers = 1024
)

// suspects lists the processes that may be of the tree. It goes on with those that began while it looked: a daemon's parent may
// have ended before its turn.
func (f *ProcessTree) suspects() (all []suspect) {
	if !seesProcesses() {
		return nil
	}
	next := f.pid
	if time.Since(f.began) > youngTime {
		next = 0
	}
	for round := range roundsMax {
		last := lastPID()
		var pids []int
		switch {
		case next > 0 && next <= last+1 && last-next < youngNumbers:
			for pid := next; pid <= last; pid++ {
				pids = append(pids, pid)
			}
		case round < 2:
			procs, _ := procfs.AllProcs() // Without /proc nothing is known.
			for _, p := range procs {
				pids = append(pids, p.PID)
			}
		}
		if len(pids) == 0 {
			break
		}
		for _, pid := range pids {
			if p, ok := f.suspect(pid); ok {
				all = append(all, p)
			}
		}
		if next = last + 1; last == 0 {
			next = 0
		}
	}
	return all
}

// lastPID is the number that the kernel gave out last; 0: unknown.
func lastPID() int {
	text, _ := os.ReadFile("/proc/sys/kernel/ns_last_pid")
	pid, _ := strconv.Atoi(string(bytes.TrimSpace(text)))
	return pid
}

// suspect looks at a process; false: there is none, it is only a thread, or it cannot be of the tree.
func (f *ProcessTree) suspect(pid int) (p suspect, ok bool) {
	var limit unix.Rlimit
	if unix.Prlimit(pid, unix.RLIMIT_LOCKS, nil, &limit) == unix.ESRCH {
		return p, false
	}
	if p.marked = limit.Cur/1e9 == token; p.marked && f.number != 0 && limit.Cur%1e9 != f.number {
		return p, false
	}
	// The fields behind the name, from the third on (proc_pid_stat(5)).
	const state, parent, group, threads, started, exitSignal = 0, 1, 2, 17, 19, 35
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	number := func(i int) int64 { n, _ := strconv.ParseInt(string(fields[i]), 10, 64); return n }
	if len(fields) <= exitSignal || number(exitSignal) < 0 || fields[state][0] == 'Z' && number(threads) <= 1 {
		return p, false
	}
	p.pid, p.parent, p.group = pid, int(number(parent)), int(number(group))
	if p.marked {
		return p, true
	}
	if f.number != 0 && time.Duration(number(started))*clockTick < sinceBoot()-time.Since(f.began)-time.Second {
		return p, false // it is older than the tree
	}
	environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	for entry := range bytes.SplitSeq(environ, []byte{0}) {
		if value, is := bytes.CutPrefix(entry, []byte(markName+"=")); is {
			p.marked = f.hasMark(string(value))
		}
	}
	return p, true
}

// clockTick is the unit of times in /proc (USER_HZ).
const clockTick = 10 * time.Millisecond

// sinceBoot is the clock of these times, less the time that the machine has slept. So no process looks older than it is.
func sinceBoot() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // fails for a wrong argument only
	return time.Duration(now.Nano())
}
