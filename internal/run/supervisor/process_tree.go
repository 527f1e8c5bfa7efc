package supervisor

import (
	"os"
	"syscall"
	"time"

	"weir/internal/base/platform"
)

// maxTreeDepth bounds how many levels of descendants KillDescendants finds.
const maxTreeDepth = 64

// suspendTimeout is how long to wait for SIGSTOP to take effect. A process that is blocked on a dead disk never stops.
const suspendTimeout = 2 * time.Second

// KillTree sends SIGKILL to the process pid, usually a weir node, and to all its descendants. Killing only the node would
// not be enough. The kernel would then signal the programs that the node has started itself (PR_SET_PDEATHSIG), but not
// the processes that those programs have started, as a shell does.
func KillTree(pid int) {
	suspendProcesses([]int{pid}, time.Now().Add(suspendTimeout))
	KillDescendants(pid)
	_ = syscall.Kill(pid, syscall.SIGKILL) // An error means that the process has already exited.
}

// KillDescendantsAndExit kills all processes that this process has started, directly or indirectly, and exits with code.
func KillDescendantsAndExit(code int) {
	platform.BlockFurtherStarts() // No other goroutine may start a program from here on.
	KillDescendants(os.Getpid())
	// A process whose parent has exited is reparented, and no longer counts as a descendant. Package platform tracks the
	// processes of each program separately, and so can kill those too.
	platform.KillAllTrees()
	os.Exit(code)
}

// KillDescendants sends SIGKILL to all descendants of pid, which must not start new processes in the meantime.
//
// It suspends all descendants before it kills any, because the children of a dead process are reparented and could no
// longer be found. It suspends parents before their children because of vfork(2), which blocks the parent until the child
// has called exec or exited. If the child were suspended first, the parent would stay blocked and could never stop.
func KillDescendants(pid int) {
	deadline := time.Now().Add(suspendTimeout)
	stopped := make(map[int]bool)
	for range maxTreeDepth {
		children := undiscoveredChildren(pid, stopped, platform.ParentPIDs())
		if len(children) == 0 {
			break
		}
		suspendProcesses(children, deadline)
		for _, p := range children {
			stopped[p] = true
		}
	}
	for p := range stopped {
		_ = syscall.Kill(p, syscall.SIGKILL)
	}
}

// undiscoveredChildren returns the children of pid and of the known processes, excluding those that are already known.
// parents maps each process to its parent.
func undiscoveredChildren(pid int, known map[int]bool, parents map[int]int) (found []int) {
	for child, parent := range parents {
		if (parent == pid || known[parent]) && !known[child] {
			found = append(found, child)
		}
	}
	return found
}

// suspendProcesses sends SIGSTOP to the processes, and waits until they have stopped or the deadline has passed.
// Sending the signal is not enough, because a fork that is in progress still creates its child.
func suspendProcesses(pids []int, deadline time.Time) {
	var signalled []int
	for _, pid := range pids {
		if syscall.Kill(pid, syscall.SIGSTOP) == nil { // Otherwise the process has exited, or belongs to another user.
			signalled = append(signalled, pid)
		}
	}
	for !platform.AllStopped(signalled) && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
}
