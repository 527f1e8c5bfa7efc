package platform

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ProcessTree tracks a user's program and all its descendants, so that weir can stop them together. Signalling the
// process group is not enough, because a descendant may have left the group or been orphaned, as a daemon is.
//
// The program is therefore given a marker that its descendants inherit: an environment variable and, on Linux, also a
// resource limit with a recognizable value. A process belongs to the tree if it has the marker, is in the program's
// process group, or is the child of a process that belongs to the tree. No tree outlives this process, because a
// detached "cleanup shell" waits for this process to exit and then kills all marked processes (see cleanupScript).
//
// The zero value is ready to use. Start may be called only once.
type ProcessTree struct {
	mu sync.Mutex // protects the fields below

	id        uint64 // unique within this process, and at least 1; an id of 0 matches the processes of all trees
	pid       int    // the program's PID, which is also its process group ID; 0 before Start
	startedAt time.Time
}

// instanceToken distinguishes this process's markers from those of other weir processes. It has ten decimal digits, so
// that it fits together with the nine digits of a tree ID into the 63 bits of a resource limit.
var instanceToken = 1e9 + rand.Uint64N(8e9)

// markerEnvVar is the name of the environment variable that holds a tree's ID. The name includes instanceToken, so if a
// program itself runs weir, the programs of that inner weir carry both variables.
var markerEnvVar = fmt.Sprintf("WEIR_FAMILY_%d", instanceToken)

// maxTreeID is the largest tree ID, after which IDs wrap around. It has nine digits.
const maxTreeID = 1e9 - 1

// treesStarted counts the calls of ProcessTree.Start.
var treesStarted atomic.Uint64

// maxScanRounds limits how often the process table is scanned again while a tree keeps starting new processes.
const maxScanRounds = 16

// Start starts cmd in a new process group, as the root of the tree. The caller must wait for it with this package's
// function Wait, instead of cmd.Wait.
func (t *ProcessTree) Start(cmd *exec.Cmd) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	ensureCleanupShell()
	t.id, t.startedAt = treesStarted.Add(1)%maxTreeID+1, time.Now()
	if cmd.Env == nil {
		cmd.Env = os.Environ()
	}
	cmd.Env = append(slices.Clip(cmd.Env), markerEnvVar+"="+strconv.FormatUint(t.id, 10))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := Start(cmd, syscall.SIGKILL); err != nil { // The program receives this signal if this process dies.
		return err
	}
	t.pid = cmd.Process.Pid
	t.setRlimitMarker() // On Linux, add the resource limit as a second marker.
	return nil
}

// Terminate sends SIGTERM once to each process of the tree. It returns the error of kill(2) for the program's process
// group.
func (t *ProcessTree) Terminate() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pid == 0 { // kill(2) would interpret 0 as our own process group.
		return os.ErrProcessDone
	}
	processes := t.listProcesses() // List them before signalling, while the parent links are still intact.
	err := syscall.Kill(-t.pid, syscall.SIGTERM)
	for _, p := range processes {
		if p.group != t.pid {
			_ = syscall.Kill(p.pid, syscall.SIGTERM) // Fails if the process has exited or belongs to another user.
		}
	}
	return err
}

// Kill sends SIGKILL to each process of the tree. Call it before Wait or right after, because the ID of the process
// group may then be free, and could be given to an unrelated process. A prompt call is safe: the kernel does not reuse
// an ID until it has cycled through all other PIDs.
func (t *ProcessTree) Kill() {
	t.mu.Lock()
	defer t.mu.Unlock()
	killed := make(map[int]bool)
	for range maxScanRounds {
		processes, killedBefore := t.listProcesses(), len(killed)
		if t.pid != 0 {
			_ = syscall.Kill(-t.pid, syscall.SIGKILL)
		}
		for _, p := range processes {
			_ = syscall.Kill(p.pid, syscall.SIGKILL) // Fails if the process has exited or belongs to another user.
			killed[p.pid] = true
		}
		// Stop when a scan finds nothing new. A newly found process may have forked before it was killed.
		if len(killed) == killedBefore {
			return
		}
	}
}

// Usage returns the number of live processes in the tree, and the CPU time that they have used. On Linux, that includes the
// children for which they have waited.
func (t *ProcessTree) Usage() (processes int, cpuTime time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	live := t.listProcesses()
	for _, p := range live {
		cpuTime += p.cpuTime
	}
	return len(live), cpuTime
}

// KillAllTrees kills the remaining processes of all trees. Call it when this process is about to exit. Otherwise the
// cleanup shell kills them a moment after the exit.
func KillAllTrees() {
	if treesStarted.Load() > 0 {
		new(ProcessTree).Kill() // The zero tree has ID 0, which matches all trees.
	}
}

// processInfo describes a live process that was found in a scan for the processes of one tree.
type processInfo struct {
	pid, parent, group int
	cpuTime            time.Duration
	hasMarker          bool // The process carries the marker of the tree that the scan is for.
}

// listProcesses lists the processes of the tree. The caller holds mu.
func (t *ProcessTree) listProcesses() (found []processInfo) {
	children := make(map[int][]processInfo)
	// t.candidates scans the process table for those that may belong to the tree. Each operating system has its own version.
	for _, p := range t.candidates() {
		if p.hasMarker || t.pid != 0 && p.group == t.pid {
			found = append(found, p)
		} else {
			children[p.parent] = append(children[p.parent], p)
		}
	}
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].pid]...)
		delete(children, found[i].pid)
	}
	return found
}

// matchesMarker reports whether a value of markerEnvVar identifies this tree.
func (t *ProcessTree) matchesMarker(value string) bool {
	return t.id == 0 || value == strconv.FormatUint(t.id, 10)
}

// cleanupScript kills all trees after this process has died, however it died. The script blocks until descriptor 3, a
// pipe from this process, reaches end of file. It then kills the processes that carry a marker, and repeats that until it
// finds no new ones. listMarkedScript is the shell code that prints their PIDs, which differs by operating system. The
// script detaches from its parent immediately, so that it survives a kill of all our descendants.
const cleanupScript = `trap '' HUP INT QUIT TERM
marked() { ` + listMarkedScript + `; }
{
	read -r line <&3
	for round in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16; do
		last=$pids pids=$(marked)
		[ "$pids" = "$last" ] && break
		kill -KILL $pids
	done
} &`

// cleanupShell is the single shell that runs cleanupScript for this process.
var cleanupShell struct {
	mu sync.Mutex // protects the fields below

	pipe          *os.File  // write end of the shell's descriptor 3; nil if no shell is running
	lastStartedAt time.Time // time of the last attempt to start the shell
}

// cleanupRetryInterval is the minimum time between attempts to start the cleanup shell, on systems where that fails.
const cleanupRetryInterval = 10 * time.Second

// ensureCleanupShell starts the cleanup shell if there is none, or if it has been killed. Failure is not an error:
// programs must also run in a container that has no shell.
func ensureCleanupShell() {
	cleanupShell.mu.Lock()
	defer cleanupShell.mu.Unlock()
	if cleanupShell.pipe != nil {
		pollFDs := []unix.PollFd{{Fd: int32(cleanupShell.pipe.Fd()), Events: unix.POLLOUT}}
		if _, _ = unix.Poll(pollFDs, 0); pollFDs[0].Revents&(unix.POLLERR|unix.POLLHUP) == 0 { // The shell is alive as long as the pipe has a reader.
			return
		}
		cleanupShell.pipe.Close()
		cleanupShell.pipe, cleanupShell.lastStartedAt = nil, time.Time{}
	}
	if time.Since(cleanupShell.lastStartedAt) < cleanupRetryInterval || !canListProcesses() {
		return
	}
	cleanupShell.lastStartedAt = time.Now()
	r, w, err := os.Pipe()
	if err != nil {
		return
	}
	defer r.Close() // The shell has its own copy.
	shell := &exec.Cmd{
		Path: "/bin/sh", Args: []string{"sh", "-c", cleanupScript, "weir-sweeper"}, Dir: "/", ExtraFiles: []*os.File{r},
		Env:         []string{"LC_ALL=C", "PATH=/usr/bin:/bin:" + os.Getenv("PATH"), fmt.Sprint("token=", instanceToken)},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true}, // The shell must survive a kill of our process group or session.
	}
	if shell.Run() != nil {
		w.Close()
		return
	}
	cleanupShell.pipe = w
}
