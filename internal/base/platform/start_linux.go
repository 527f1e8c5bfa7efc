//go:build linux && !portable

package platform

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// childOOMScoreAdj makes the kernel kill a user's program rather than the weir node when memory runs out (see
// oom_score_adj in proc(5)). Losing the program is cheap: the record that it was processing merely uses up one of its
// attempts.
const childOOMScoreAdj = "500"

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

// RaiseOOMScore asks the kernel to kill the given process before this one when memory runs out. If the request is
// denied, the kernel makes its usual choice.
func RaiseOOMScore(pid int) {
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(childOOMScoreAdj), 0)
}
