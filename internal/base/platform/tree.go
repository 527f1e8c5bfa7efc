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

// ProcessTree is a program and all its descendants, also those that have left its process group or lost their parent. They are known by a
// mark that they inherit: a variable of the environment and, on Linux, a limit. A process without the mark belongs to the tree if it
// is in the program's group, or if its parent belongs to it. No tree outlives this process.
//
// The zero value is ready for Start, and is started once.
type ProcessTree struct {
	mu sync.Mutex

	number uint64 // among the trees of this process, from 1; 0 stands for all of them
	pid    int    // of the program, and of its group; 0: there is none
	began  time.Time
}

// token tells the marks of this process from those of others. It has ten digits, and leaves room for nine more in 63 bits.
var token = 1e9 + rand.Uint64N(8e9)

// markName is the variable whose value is the number of a tree. If a program runs weir, the programs of that one have both variables.
var markName = fmt.Sprintf("WEIR_FAMILY_%d", token)

// numbersMax is where the numbers of trees begin anew: nine digits.
const numbersMax = 1e9 - 1

// trees counts the calls of ProcessTree.Start.
var trees atomic.Uint64

// roundsMax is how often the processes are looked through at most, while those of a tree start others.
const roundsMax = 16

// Start starts cmd in a process group of its own. Wait for it with Wait.
func (f *ProcessTree) Start(cmd *exec.Cmd) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	keepSweeper()
	f.number, f.began = trees.Add(1)%numbersMax+1, time.Now()
	if cmd.Env == nil {
		cmd.Env = os.Environ()
	}
	cmd.Env = append(slices.Clip(cmd.Env), markName+"="+strconv.FormatUint(f.number, 10))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := Start(cmd, syscall.SIGKILL); err != nil {
		return err
	}
	f.pid = cmd.Process.Pid
	f.mark()
	return nil
}

// Terminate sends SIGTERM to each process of the tree, once. Its error is that of kill(2) for the program's group.
func (f *ProcessTree) Terminate() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pid == 0 { // kill(2) would take it for our own group
		return os.ErrProcessDone
	}
	members := f.members() // first, while parents lead to their children
	err := syscall.Kill(-f.pid, syscall.SIGTERM)
	for _, p := range members {
		if p.group != f.pid {
			_ = syscall.Kill(p.pid, syscall.SIGTERM) // it has ended, or belongs to another user
		}
	}
	return err
}

// Kill sends SIGKILL to each process of the tree. Call it at the latest right after Wait. If the group is empty then, its number is
// free, and stays so until the kernel has given out all others.
func (f *ProcessTree) Kill() {
	f.mu.Lock()
	defer f.mu.Unlock()
	killed := make(map[int]bool)
	for range roundsMax {
		members, before := f.members(), len(killed)
		if f.pid != 0 {
			_ = syscall.Kill(-f.pid, syscall.SIGKILL)
		}
		for _, p := range members {
			_ = syscall.Kill(p.pid, syscall.SIGKILL) // it has ended, or belongs to another user
			killed[p.pid] = true
		}
		if len(killed) == before { // else one may have started another meanwhile
			return
		}
	}
}

// KillAllTrees kills what is left of all trees. It is for a process that is about to exit: else they end a moment after it.
func KillAllTrees() {
	if trees.Load() > 0 {
		new(ProcessTree).Kill()
	}
}

// suspect is a living process that may belong to a tree.
type suspect struct {
	pid, parent, group int
	marked             bool // with the mark of that tree
}

// members lists the processes of the tree. The caller has mu.
func (f *ProcessTree) members() (found []suspect) {
	children := make(map[int][]suspect)
	for _, p := range f.suspects() {
		if p.marked || f.pid != 0 && p.group == f.pid {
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

// hasMark reports whether the value of markName is that of this tree.
func (f *ProcessTree) hasMark(value string) bool {
	return f.number == 0 || value == strconv.FormatUint(f.number, 10)
}

// sweeperScript waits until descriptor 3 ends, which is when this process has died, in whatever way. Then it kills the processes that
// markedScript prints, until it finds no new ones. It leaves its parent at once, so that it outlives a kill of all our descendants.
const sweeperScript = `trap '' HUP INT QUIT TERM
marked() { ` + markedScript + `; }
{
	read -r line <&3
	for round in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16; do
		last=$pids pids=$(marked)
		[ "$pids" = "$last" ] && break
		kill -KILL $pids
	done
} &`

// sweeper is the one shell that runs sweeperScript for this process.
var sweeper struct {
	mu sync.Mutex

	in    *os.File  // the other end of its descriptor 3; nil: there is no shell
	tried time.Time // when it was started last
}

// sweeperRetry is the least time between two starts of the sweeper, where it cannot run.
const sweeperRetry = 10 * time.Second

// keepSweeper starts the sweeper if there is none, or if it was killed. Programs run without one too, as in a container without a shell.
func keepSweeper() {
	sweeper.mu.Lock()
	defer sweeper.mu.Unlock()
	if sweeper.in != nil {
		end := []unix.PollFd{{Fd: int32(sweeper.in.Fd()), Events: unix.POLLOUT}}
		if _, _ = unix.Poll(end, 0); end[0].Revents&(unix.POLLERR|unix.POLLHUP) == 0 {
			return
		}
		sweeper.in.Close()
		sweeper.in, sweeper.tried = nil, time.Time{}
	}
	if time.Since(sweeper.tried) < sweeperRetry || !seesProcesses() {
		return
	}
	sweeper.tried = time.Now()
	r, w, err := os.Pipe()
	if err != nil {
		return
	}
	defer r.Close() // the shell has its own
	shell := &exec.Cmd{
		Path: "/bin/sh", Args: []string{"sh", "-c", sweeperScript, "weir-sweeper"}, Dir: "/", ExtraFiles: []*os.File{r},
		Env:         []string{"LC_ALL=C", "PATH=/usr/bin:/bin:" + os.Getenv("PATH"), fmt.Sprint("token=", token)},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true}, // it outlives a kill of our group or session
	}
	if shell.Run() != nil {
		w.Close()
		return
	}
	sweeper.in = w
}
