package runner

// A failed pipeline will be resumed, and must then not repeat the calls that were in flight. Its slow roles therefore
// halt, as they do at a signal:
//
//  1. All other roles stop immediately. Nothing waits for acks, because the role that has failed may never send them.
//  2. A slow role starts no more calls. It stops once those in flight have returned, and its output journal is synced.
//  3. Until then it reports FinishesCalls, so that the run does not end and the pipeline is not resumed.

import (
	"context"

	"weir/internal/base/wait"
	"weir/internal/roleconfig"
	"weir/topology"
)

// stopFailedPipeline stops all roles of a pipeline that has failed.
func (rn *Runner) stopFailedPipeline(p topology.Pipeline, cause error) {
	for _, r := range p.Roles {
		switch rr := rn.findRole(roleconfig.Key{Pipeline: p.Name, Role: r.Name}); {
		case rr == nil:
		case !rr.finishesCalls():
			rr.cancel(cause)
		case !rr.halt.hasFailed.Load():
			rr.halt.hasFailed.Store(true)
			rr.inlet.StopIntake()
			rn.group.Go(func() { // runs at most until the role's context is done
				rr.finishCalls()
				rr.cancel(cause)
				wait.Notify(rn.reconcileDue)
			})
		}
	}
}

// finishesCalls reports whether the role is running, and must finish its calls if the pipeline fails.
func (rr *roleRunner) finishesCalls() bool {
	return rr.halt.protectsCalls.Load() && rr.ctx.Err() == nil
}

// finishCalls halts the role, and waits for its calls and its output journal for as long as a drain would.
func (rr *roleRunner) finishCalls() {
	for progress := newDrainProgress(rr.haltProgress()); ; {
		rr.renewHalt(true)
		if !rr.inlet.HaltStatus(rr.ctx).Works {
			return
		}
		longest, _ := rr.inlet.LongestCall()
		timeout := max(rr.drainTimeout(), 2*longest)
		if progress.observe(rr.haltProgress()) > timeout {
			rr.Log.Warn("calls in flight were abandoned, and may be repeated", "pipeline", rr.key.Pipeline, "role", rr.key.Role)
			return
		}
		progress.warnIfStalled(rr.Log, rr.key.Pipeline+"/"+rr.key.Role, timeout)
		if wait.Sleep(rr.ctx, drainPollInterval) != nil {
			return
		}
	}
}

// awaitFailedRoles waits until the roles of failed pipelines have finished their calls, or ctx is done.
func (rn *Runner) awaitFailedRoles(ctx context.Context) {
	for _, rr := range rn.allRoles() {
		if rr.halt.hasFailed.Load() && wait.For(ctx, rr.ctx.Done()) != nil {
			return
		}
	}
}
