package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/stream"
)

// headerJob is the header that names the job to which a record belongs. It duplicates job.HeaderJob.
const headerJob = "weir-job"

func belongsToJob(r stream.Record) bool { return r.Header[headerJob] != "" }

// process is one execution of a role's program, in any mode. It extends exec.Cmd by tracking the process's descendants,
// so that they can be killed with it.
type process struct {
	*exec.Cmd
	tree            platform.ProcessTree
	killDescendants bool // kill all descendants at its exit, even if it succeeds
	started         atomic.Bool
	slot            int  // the value of WEIR_SLOT
	hasSlot         bool // the caller has chosen slot; otherwise start does
	isPooled        bool // a processPool runs the process
	// needsWatchedStdin is set if stdin is a large file, which may end early because it has changed.
	needsWatchedStdin bool
	// watchedStdin measures how much input the process has read. It is nil unless the process is pooled or needs it, or the role
	// allows only one attempt per record. Such a record may go to another node only if the program has certainly not begun it.
	watchedStdin   *watchedPipe
	stdinBytesRead int64 // set by wait, if there is a watchedStdin
	// mayHaveStartedWork means that the process may have begun such a record, which no node may then rerun.
	mayHaveStartedWork bool
}

// newProcess returns an unstarted process of the program. When ctx is done, the process and its descendants receive
// SIGTERM. wait kills any that outlive p.gracePeriod.
func (p *program) newProcess(ctx context.Context) *process {
	cmd := &process{Cmd: exec.CommandContext(ctx, p.path)}
	cmd.Args = p.argv
	cmd.Dir = p.dir
	cmd.Env = p.env
	cmd.Cancel = cmd.tree.Terminate
	cmd.WaitDelay = p.gracePeriod
	return cmd
}

// start starts the process, and lowers its priority for both CPU and memory.
func (p *program) start(cmd *process) error {
	if !cmd.hasSlot {
		cmd.slot = p.slotNumbers.acquire()
	}
	cmd.Env = append(slices.Clip(cmd.Env), "WEIR_SLOT="+strconv.Itoa(cmd.slot))
	if err := cmd.tree.Start(cmd.Cmd); err != nil {
		p.releaseSlotNumber(cmd)
		return p.startError(err)
	}
	cmd.started.Store(true)
	// Set the priority of the process group, because the program may have forked already. If this fails, the program
	// keeps our niceness.
	_ = syscall.Setpriority(syscall.PRIO_PGRP, cmd.Process.Pid, niceness)
	platform.RaiseOOMScore(cmd.Process.Pid) // if memory runs out, the node must survive to report why the program died
	return nil
}

// wait waits for a process and for the os/exec goroutines that copy its I/O. It then kills leftover descendants, unless
// the process exited cleanly and killDescendants is false.
func (p *program) wait(ctx context.Context, cmd *process) error {
	err := platform.Wait(cmd.Cmd)
	_, isExitErr := errors.AsType[*exec.ExitError](err)
	switch code := cmd.ProcessState.ExitCode(); {
	// An allowed nonzero exit code may be frequent, as when grep finds nothing. Kill only the process group, which is
	// cheaper than a search for all descendants.
	case ctx.Err() == nil && !cmd.killDescendants && isExitErr && code > 0 && p.okExitCodes[code]:
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	case ctx.Err() != nil || cmd.killDescendants || err != nil:
		cmd.tree.Kill()
	}
	if cmd.watchedStdin != nil {
		cmd.stdinBytesRead = cmd.watchedStdin.closeAndCountRead()
		cmd.mayHaveStartedWork = cmd.mayHaveStartedWork || p.attempts == 1 && cmd.stdinBytesRead > 0
	}
	p.releaseSlotNumber(cmd)
	return err
}

func (p *program) releaseSlotNumber(cmd *process) {
	if !cmd.hasSlot {
		p.slotNumbers.release(cmd.slot)
	}
}

// hasExited reports whether wait has seen the process exit. wait itself may still be blocked on pipes that a daemon
// holds open.
func (cmd *process) hasExited() bool {
	return cmd.started.Load() && errors.Is(cmd.Process.Signal(syscall.Signal(0)), os.ErrProcessDone)
}

// startWatchdog calls kill if the value of progress does not change for the deadline while the process is running.
func (cmd *process) startWatchdog(deadline time.Duration, progress func() int64, kill func(error)) (stop func()) {
	return startWatchdog(deadline, progress, func() {
		if !cmd.hasExited() {
			kill(fmt.Errorf("it neither read nor printed a byte for %v, and was killed: raise deadline if it is slow", deadline))
		}
	})
}
