package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/stream"
)

// headerJob is the header that names the job of a record (job.HeaderJob).
const headerJob = "weir-job"

func ofJob(r stream.Record) bool { return r.Header[headerJob] != "" }

// process is one run of a program.
type process struct {
	*exec.Cmd
	tree    platform.ProcessTree
	alone   bool // nothing that it starts may outlive it, even if it succeeds
	started atomic.Bool
	input   *watchedInput // It is nil unless records have one attempt.
	begun   bool          // It may have worked on such a record.
}

// command is a process of the program to start. At ctx's end it and its descendants are sent SIGTERM; what lives
// on after p.grace is killed by wait.
func (p *program) command(ctx context.Context) *process {
	cmd := &process{Cmd: exec.CommandContext(ctx, p.path)}
	cmd.Args = p.argv
	cmd.Dir = p.dir
	cmd.Env = p.env
	cmd.Cancel = cmd.tree.Terminate
	cmd.WaitDelay = p.grace
	return cmd
}

func (p *program) start(cmd *process) error {
	if err := cmd.tree.Start(cmd.Cmd); err != nil {
		return p.startError(err)
	}
	cmd.started.Store(true)
	// By group, as the program may have forked already. A refusal leaves it at our niceness.
	_ = syscall.Setpriority(syscall.PRIO_PGRP, cmd.Process.Pid, niceness)
	platform.RaiseOOMScore(cmd.Process.Pid) // the node lives to say why it died
	return nil
}

// wait waits for a process, and for those of os/exec that copy for it. Then it kills what the process left behind, unless all went well.
func (p *program) wait(ctx context.Context, cmd *process) error {
	err := platform.Wait(cmd.Cmd)
	_, exit := errors.AsType[*exec.ExitError](err)
	switch code := cmd.ProcessState.ExitCode(); {
	case ctx.Err() == nil && !cmd.alone && exit && code > 0 && p.ok[code]: // as often as grep finds nothing, so this must be cheap
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	case ctx.Err() != nil || cmd.alone || err != nil:
		cmd.tree.Kill()
	}
	if cmd.input != nil && cmd.input.end() {
		cmd.begun = true
	}
	return err
}

// exited reports whether wait has seen the process end. It may wait on for pipes that a daemon holds.
func (cmd *process) exited() bool {
	return cmd.started.Load() && errors.Is(cmd.Process.Signal(syscall.Signal(0)), os.ErrProcessDone)
}

// guard calls kill when signs did not grow for the deadline while the process lives.
func (cmd *process) guard(deadline time.Duration, signs func() int64, kill func(error)) (stop func()) {
	return guard(deadline, signs, func() {
		if !cmd.exited() {
			kill(fmt.Errorf("it neither read nor printed a byte for %v, and was killed: raise deadline if it is slow", deadline))
		}
	})
}
