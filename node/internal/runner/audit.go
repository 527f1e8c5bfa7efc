package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"weir/internal/worker/frame"
	"weir/node/api"
	"weir/node/internal/hotswap"
)

// auditor is a handler that can end its processes, and report whether their results can be trusted.
type auditor interface{ Audit(context.Context) error }

// Audit audits the roles of a pipeline on this node, and waits for the result until ctx is done.
func (rn *Runner) Audit(ctx context.Context, pipeline string) (result api.Audit) {
	for _, rr := range rn.allRoles() {
		if rr.key.Pipeline != pipeline {
			continue
		}
		switch err := rr.audit(ctx); {
		case err == nil:
		case errors.Is(err, context.Cause(ctx)):
			result.Pending = true
		case errors.Is(err, frame.ErrCloseFailed):
			result.CloseFailure = cmp.Or(result.CloseFailure, fmt.Sprintf("role %s: %v", rr.key.Role, err))
		default:
			result.Failure = cmp.Or(result.Failure, fmt.Sprintf("role %s: %v", rr.key.Role, err))
		}
	}
	return result
}

// audit ends the processes of a role, and waits until the data directory of its run knows what they have read.
func (rr *roleRunner) audit(ctx context.Context) error {
	if h, ok := hotswap.Running(rr.cfg.Handler).(auditor); ok {
		if err := h.Audit(ctx); err != nil {
			return err
		}
	}
	if err := rr.cfg.Reads.Flush(ctx); err != nil && ctx.Err() != nil { // Any other error stops the node of that directory.
		return context.Cause(ctx)
	}
	return nil
}
