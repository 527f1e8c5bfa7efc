package supervisor

import (
	"os"
	"syscall"
	"time"

	"weir/internal/base/platform"
)

// depthMax bounds how many generations below a process KillDescendants finds.
const depthMax = 64

// haltWait is the longest wait for processes to stop. One that waits for a dead disk never does.
const haltWait = 2 * time.Second

// KillTree kills -9 the process pid and all its descendants. A death signal ends only a node's own programs, not what a shell among
// them started.
func KillTree(pid int) {
	halt([]int{pid}, time.Now().Add(haltWait))
	KillDescendants(pid)
	_ = syscall.Kill(pid, syscall.SIGKILL) // it has ended: as good
}

// KillDescendantsAndExit ends this process and all that come from it.
func KillDescendantsAndExit(code int) {
	platform.BlockFurtherStarts()
	KillDescendants(os.Getpid())
	platform.KillAllTrees()
	os.Exit(code)
}

// KillDescendants kills -9 the descendants of pid, which must not start anything meanwhile. It stops all before it kills one, since the
// child of a dead process could not be found. It stops parents first, since one in vfork(2) cannot stop until its child has run.
func KillDescendants(pid int) {
	deadline := time.Now().Add(haltWait)
	stopped := make(map[int]bool)
	for range depthMax {
		generation := nextGeneration(pid, stopped, platform.ParentPIDs())
		if len(generation) == 0 {
			break
		}
		halt(generation, deadline)
		for _, p := range generation {
			stopped[p] = true
		}
	}
	for p := range stopped {
		_ = syscall.Kill(p, syscall.SIGKILL)
	}
}

// nextGeneration lists the children of pid and of the known processes, less those that are known. It is pure.
func nextGeneration(pid int, known map[int]bool, parents map[int]int) (found []int) {
	for child, parent := range parents {
		if (parent == pid || known[parent]) && !known[child] {
			found = append(found, child)
		}
	}
	return found
}

// halt stops processes and waits until they stand. The signal alone is not enough: a fork that has begun still makes its child.
func halt(pids []int, deadline time.Time) {
	var signalled []int
	for _, pid := range pids {
		if syscall.Kill(pid, syscall.SIGSTOP) == nil { // else it has ended, or belongs to another user
			signalled = append(signalled, pid)
		}
	}
	for !platform.AllStopped(signalled) && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
}
