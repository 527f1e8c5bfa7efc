package worker

// A program in mode frame may have work to do at the end of its input, such as saving an index. A process that has
// completed its records therefore gets one deadline to exit: before a run succeeds, and when its role stops, as after a
// drain or an update. No record depends on that, so a kill or a failure is a warning.

import (
	"context"

	"weir/internal/base/wait"
)

// finishFrameProcesses ends the input of each process in mode frame, and waits until all have exited or ctx is done. It
// may be called again to continue the wait.
func (p *program) finishFrameProcesses(ctx context.Context) error {
	var pending []*pooledProcess
	for key := range p.frameProcesses.Range {
		proc := key.(*pooledProcess)
		proc.beginTeardown()
		pending = append(pending, proc)
	}
	for _, proc := range pending {
		if err := wait.For(ctx, proc.exited); err != nil {
			return err
		}
	}
	return nil
}

// beginTeardown closes stdin, and gives the process one deadline to exit, even if it closes its output first.
func (p *pooledProcess) beginTeardown() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.inGracePeriod {
		p.closingStdin, p.inGracePeriod = true, true
		p.startTimerLocked(p.pool.deadline)
		wait.Notify(p.wakeWriter)
	}
}

// startExitTimer is called when the role stops, or the process closes its output.
func (p *pooledProcess) startExitTimer(ctx context.Context) {
	p.mu.Lock()
	isIdle := p.completedTask && len(p.inFlight) == 0
	p.mu.Unlock()
	if isCleanEnd := isIdle && ctx.Err() != nil; isCleanEnd && !p.pool.lineMode {
		p.beginTeardown()
	} else {
		p.startGracePeriod()
	}
}

// warnOfFailedTeardown is called when a process has exited. It logs a warning, and returns true, if the process had
// completed its records and then did not exit successfully at the end of its input.
func (p *pooledProcess) warnOfFailedTeardown(ctx, procCtx context.Context) bool {
	p.mu.Lock()
	inputHasEnded := p.closingStdin || ctx.Err() != nil
	wasIdle, waited := p.completedTask && len(p.inFlight) == 0, p.timeout
	p.mu.Unlock()
	switch {
	case !inputHasEnded || !wasIdle:
		return false
	case p.missedExit.Load():
		p.pool.log.Warn("program was killed, because it did not exit at the end of its input",
			"program", p.pool.name, "waited", waited)
	case procCtx.Err() == nil && !p.cmd.ProcessState.Success():
		p.pool.log.Warn("program failed at the end of its input", "err", p.pool.exitError(p.cmd.ProcessState, p.stderrTail))
	default:
		return false
	}
	return true
}
