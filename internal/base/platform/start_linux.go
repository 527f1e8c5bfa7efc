//go:build linux && !portable

package platform

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// oomScore has the kernel kill a program before its node when memory runs out (oom_score_adj, proc(5)). Then the
// record has failed once.
const oomScore = "500"

// start leaves the signal to the kernel, which sends it when the thread that forked ends, not the process (prctl(2)). A thread of Go
// ends only with a goroutine that locked itself to it and returned so.
func start(cmd *exec.Cmd, sig syscall.Signal) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	cmd.SysProcAttr.Pdeathsig = sig
	return cmd.Start()
}

func forget(*exec.Cmd) {}

// RaiseOOMScore has the kernel kill a process before this one when memory runs out. A refusal leaves the choice to the kernel.
func RaiseOOMScore(pid int) {
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(oomScore), 0)
}
