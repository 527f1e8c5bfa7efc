// Package proc starts the processes of a role's program, and reports how they end. It knows pipes, deadlines and exit
// codes, but no protocol. A Process runs once, for one input. A Conn is a long-running process with a reader and a writer.
package proc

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

// MaxExitCode is the highest possible exit code, since wait(2) reports only the low 8 bits.
const MaxExitCode = 255

// niceness lowers the priority of programs (see nice(2)), so that a busy program cannot delay the node's heartbeats.
const niceness = 5

// postponedStartDelay is how long a record waits after Program.BeforeStart has failed.
const postponedStartDelay = time.Second

var newline = []byte{'\n'}

// Program holds what all processes of a role share. Its exported fields are immutable once a process has started.
type Program struct {
	Name    string // for error messages
	Path    string // absolute path of the executable
	Argv    []string
	Dir     string
	Env     []string                // clipped to its length, so that append copies it
	SlotEnv func(slot int) []string // returns further variables for one process; may be nil
	// BeforeStart, if not nil, may adapt the command of each process. Its error postpones the start.
	BeforeStart func(*exec.Cmd) error
	MaxMemory   int64 // the size in bytes beyond which a pool replaces a process; 0 means no limit
	OKExitCodes [MaxExitCode + 1]bool
	MaxOutput   int // size limit of an output record in bytes, including the final newline
	Attempts    int
	Deadline    time.Duration
	// GracePeriod is how long a process may keep running after SIGTERM. It is also how long a leftover descendant may keep
	// the standard output open.
	GracePeriod time.Duration
	StderrLog   *OutputLog
	GreetingLog *OutputLog

	lostStderrLines atomic.Uint64
}

// ErrLost returns the number of stderr lines that were dropped instead of being sent to port err.
func (p *Program) ErrLost() uint64 { return p.lostStderrLines.Load() }

// Process is one execution of a role's program, in any mode. It extends exec.Cmd by tracking the process's descendants,
// so that they can be killed with it.
type Process struct {
	*exec.Cmd
	Tree            platform.ProcessTree
	KillDescendants bool // kill all descendants at its exit, even if it succeeds
	// WatchesStdin makes Start connect Stdin, which must be an io.WriterTo, through WatchedStdin.
	WatchesStdin   bool
	WatchedStdin   *WatchedPipe
	StdinBytesRead int64 // set by Wait, if there is a WatchedStdin
	// MayHaveStartedWork means that the process may have begun a record with a single attempt, which no node may then rerun.
	MayHaveStartedWork bool

	program *Program
	slot    int
	started atomic.Bool
}

// NewProcess returns an unstarted process, whose WEIR_SLOT is slot. When ctx is done, the process and its descendants
// receive SIGTERM. Wait kills any that outlive the grace period.
func (p *Program) NewProcess(ctx context.Context, slot int) *Process {
	cmd := &Process{Cmd: exec.CommandContext(ctx, p.Path), program: p, slot: slot}
	cmd.Args = p.Argv
	cmd.Dir = p.Dir
	cmd.Env = p.Env
	cmd.Cancel = cmd.Tree.Terminate
	cmd.WaitDelay = p.GracePeriod
	return cmd
}

// Start starts the process. Its error is a *stream.ConfigError if it is permanent, and otherwise a stream.Retry.
func (cmd *Process) Start() error {
	if cmd.program.BeforeStart != nil {
		if err := cmd.program.BeforeStart(cmd.Cmd); err != nil {
			return stream.Retry(postponedStartDelay, fmt.Errorf("run %s: %w", cmd.program.Name, err))
		}
	}
	start := cmd.startWithLowPriority
	if cmd.WatchesStdin {
		start = cmd.startWithWatchedStdin
	}
	if err := start(); err != nil {
		return cmd.program.startError(err)
	}
	return nil
}

// startWithLowPriority starts the process, and lowers its priority for both CPU and memory.
func (cmd *Process) startWithLowPriority() error {
	cmd.Env = append(slices.Clip(cmd.Env), "WEIR_SLOT="+strconv.Itoa(cmd.slot))
	if cmd.program.SlotEnv != nil {
		cmd.Env = append(cmd.Env, cmd.program.SlotEnv(cmd.slot)...)
	}
	if err := cmd.Tree.Start(cmd.Cmd); err != nil {
		return err
	}
	cmd.started.Store(true)
	// Set the priority of the process group, because the program may have forked already. If this fails, the program
	// keeps our niceness.
	_ = syscall.Setpriority(syscall.PRIO_PGRP, cmd.Process.Pid, niceness)
	platform.RaiseOOMScore(cmd.Process.Pid) // if memory runs out, the node must survive to report why the program died
	return nil
}

// Wait waits for the process and for the os/exec goroutines that copy its I/O. It then kills leftover descendants, unless
// the process exited cleanly and KillDescendants is false. ctx is that of NewProcess.
func (cmd *Process) Wait(ctx context.Context) error {
	err := platform.Wait(cmd.Cmd)
	_, isExitErr := errors.AsType[*exec.ExitError](err)
	switch mustKillAll := ctx.Err() != nil || cmd.KillDescendants; {
	// An allowed nonzero exit code may be frequent, as when grep finds nothing. Kill only the process group, which is
	// cheaper than a search for all descendants.
	case !mustKillAll && isExitErr && cmd.program.ExitedOK(cmd.ProcessState):
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	case mustKillAll || err != nil:
		cmd.Tree.Kill()
	}
	if cmd.WatchedStdin != nil {
		cmd.StdinBytesRead = cmd.WatchedStdin.closeAndCountRead()
		cmd.MayHaveStartedWork = cmd.MayHaveStartedWork || cmd.program.Attempts == 1 && cmd.StdinBytesRead > 0
	}
	return err
}

// PID returns the ID of a process that has started.
func (cmd *Process) PID() int { return cmd.Process.Pid }

// HasStarted reports whether Start has succeeded.
func (cmd *Process) HasStarted() bool { return cmd.started.Load() }

// HasExited reports whether Wait has seen the process exit. Wait itself may still be blocked on pipes that a daemon
// holds open.
func (cmd *Process) HasExited() bool {
	return cmd.HasStarted() && errors.Is(cmd.Process.Signal(syscall.Signal(0)), os.ErrProcessDone)
}
