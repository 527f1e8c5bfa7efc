package worker

// In mode line, a surplus line may be taken for a response, and all later responses then go to the wrong records. The
// shift is invisible while the process runs, because every line still seems to get its response. The last response is left
// over, however, so counting reveals the shift on every system:
//
//  1. Before a run succeeds, it has the stdin of each process closed, and the output read to the end.
//  2. If the role pairs responses with records, a line beyond the count fails the run, whenever it is seen.
//  3. The failure is reported only after the responses of that process have been deleted from the response cache, and the
//     role's other processes have been counted too. The cache may stop with the run.

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// lineAudit tracks the processes of a role in mode line that have yet to be counted.
type lineAudit struct {
	uncounted sync.Map // a set whose keys are the *lineProtocol whose output is being read
	failure   atomic.Pointer[auditFailure]
	// trackResponses returns the list for the responses of a new process. It is nil without a response cache.
	trackResponses func() *storedResponses
}

// auditFailure is a surplus in a role that pairs responses with records.
type auditFailure struct {
	err     error
	roleCtx context.Context // the failure ends with this incarnation of the role
}

// err returns the error of a surplus since the role started, or nil. a may be nil.
func (a *lineAudit) err() error {
	if a == nil {
		return nil
	}
	if f := a.failure.Load(); f != nil && f.roleCtx.Err() == nil {
		return f.err
	}
	return nil
}

// Audit closes the stdin of each process in mode line, and waits until its output has ended. It returns an error if
// responses may have gone to the wrong records, or the cause of ctx. It may be called again to continue the wait.
// Processes in mode frame have nothing to count, and only get the time to finish.
func (p *program) Audit(ctx context.Context) error {
	if p.audit == nil {
		return p.finishFrameProcesses(ctx)
	}
	var pending []*lineProtocol
	for key := range p.audit.uncounted.Range {
		if proc := key.(*lineProtocol); proc.endInput() {
			pending = append(pending, proc)
		}
	}
	for _, proc := range pending {
		if err := wait.For(ctx, proc.counted); err != nil {
			return err
		}
	}
	return p.audit.err()
}

// endInput closes stdin after the current task, and gives the process one deadline to print what it has left. It returns
// false, and does nothing, if no response of the process has been accepted.
func (p *lineProtocol) endInput() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.completedTask || p.exitTimer != nil || wait.Poll(p.counted) {
		return p.completedTask
	}
	p.closingStdin = true
	p.inGracePeriod = true // so that a role that stops does not shorten the wait
	p.startTimerLocked(noTimeout)
	p.exitTimer = time.AfterFunc(p.handler.deadline, func() {
		p.kill(fmt.Errorf("%s was still running %v after the end of its input, and was killed", p.handler.name, p.handler.deadline))
	})
	wait.Notify(p.wakeWriter)
	return true
}

// beginCount makes a process subject to audits. endCount must follow.
func (p *lineProtocol) beginCount() {
	if track := p.handler.audit.trackResponses; track != nil {
		p.stored = track()
	}
	p.counted = make(chan struct{})
	p.handler.audit.uncounted.Store(p, nil)
}

// endCount is called when the output of a process has ended, or has had a surplus line.
func (p *lineProtocol) endCount() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, wasUncounted := p.handler.audit.uncounted.LoadAndDelete(p); wasUncounted {
		close(p.counted)
	}
	if p.exitTimer != nil && p.exitTimer.Stop() {
		p.inGracePeriod = false // The usual grace period follows the end of the output.
	}
}

// failRunForSurplus kills a process of a role that pairs responses with records, with an error that stops the run.
func (p *lineProtocol) failRunForSurplus(ctx context.Context) {
	err := fmt.Errorf("%s printed more lines than it read, so responses may have gone to the wrong records, and the output is "+
		"suspect: print only responses on stdout, or use mode: frame; then start over with --from-start", p.handler.name)
	p.handler.audit.failure.Store(&auditFailure{err, ctx}) // No further response is stored.
	if discardErr := p.stored.discard(ctx); discardErr != nil {
		err = fmt.Errorf("%w --forget %s, since its stored responses could not be deleted: %w", err, p.handler.role, discardErr)
		p.handler.audit.failure.Store(&auditFailure{err, ctx})
	}
	p.endCount()
	_ = p.handler.Audit(ctx) // The run fails with err in any case.
	if ctx.Err() != nil {    // No record is left to carry the error.
		p.pool.log.Error("program ended", "err", err)
	}
	p.kill(&stream.ConfigError{Err: err})
}
