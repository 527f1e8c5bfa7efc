package supervisor

import (
	"os"
	"syscall"

	"weir/internal/platform"
)

// depthMax bounds how deep below a node KillBelow looks: each look finds at least one generation.
const depthMax = 64

// KillTree kills -9 the process pid and all its descendants. A death signal ends only a node's own programs, not what a shell among
// them started.
func KillTree(pid int) {
	// Stopped it cannot start another program in place of one that we kill.
	_ = syscall.Kill(pid, syscall.SIGSTOP) // it has ended: as good
	KillBelow(pid)
	_ = syscall.Kill(pid, syscall.SIGKILL)
}

// ExitWithAll ends this process and all that come from it.
func ExitWithAll(code int) {
	platform.StopStarting()
	KillBelow(os.Getpid())
	platform.KillFamilies()
	os.Exit(code)
}

// KillBelow kills -9 the descendants of pid, which must not start anything meanwhile. It stops all before it kills one, since the
// child of a dead process could not be found.
func KillBelow(pid int) {
	stopped := make(map[int]bool)
	for range depthMax {
		before := len(stopped)
		for _, p := range descendants(pid, platform.Parents()) {
			if !stopped[p] {
				_ = syscall.Kill(p, syscall.SIGSTOP)
				stopped[p] = true
			}
		}
		if len(stopped) == before {
			break
		}
	}
	for p := range stopped {
		_ = syscall.Kill(p, syscall.SIGKILL)
	}
}

// descendants lists the processes below pid, its children first. It is pure.
func descendants(pid int, parent map[int]int) []int {
	var found []int
	for child, p := range parent {
		if p == pid {
			found = append(found, child)
			found = append(found, descendants(child, parent)...)
		}
	}
	return found
}
