//go:build linux && !portable

package platform

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
)

const (
	// childOOMScoreMargin is how far a program's oom_score_adj (see proc(5)) is above its node's. The kernel then kills
	// the program rather than the node when memory runs out, which only costs the current record one failed attempt.
	childOOMScoreMargin = 500
	// maxOOMScoreAdj is the highest value that the kernel accepts.
	maxOOMScoreAdj = 1000
)

// startWithDeathSignal starts cmd, and has the kernel send it sig when this process dies.
//
// Strictly, the kernel sends the signal when the forking thread exits, not the process (see prctl(2)). But Go keeps its
// threads until the process ends, unless a goroutine returns while it is locked to one with runtime.LockOSThread. As
// long as no goroutine does that, the signal cannot come early.
func startWithDeathSignal(cmd *exec.Cmd, sig syscall.Signal) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Pdeathsig = sig
	return cmd.Start()
}

// cancelDeathSignal does nothing on Linux, where the kernel keeps track of the signal.
func cancelDeathSignal(*exec.Cmd) {}

// RaiseOOMScore asks the kernel to kill the given process and its descendants before this one when memory runs out. If
// the request is denied, the kernel makes its usual choice.
func RaiseOOMScore(pid int) {
	own, _ := strconv.Atoi(strings.TrimSpace(readProcFile("/proc/self/oom_score_adj"))) // Without /proc, assume 0.
	if own == maxOOMScoreAdj {                                                          // No value is higher, so lower this process's, if that is permitted.
		writeOOMScore(os.Getpid(), own-1)
	}
	setTreeOOMScore(pid, childOOMScore(own))
}

// childOOMScore returns the oom_score_adj for a program whose node has nodeScore.
func childOOMScore(nodeScore int) int {
	return min(max(nodeScore, 0)+childOOMScoreMargin, maxOOMScoreAdj)
}

// setTreeOOMScore sets the score of a process, and of the descendants that it has started too early to inherit it.
func setTreeOOMScore(pid, score int) {
	writeOOMScore(pid, score)
	for _, child := range ChildPIDs(pid, pid) {
		setTreeOOMScore(child, score)
	}
}

func writeOOMScore(pid, score int) {
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(score)), 0)
}
