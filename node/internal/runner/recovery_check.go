package runner

import (
	"context"
	"errors"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/internal/recovery"
)

// ownerReturnTimeout is how long to wait for the absent owner of a shard after its outdated backup was removed, before
// the pipeline fails. Waiting helps because nodes that were lost together often return together.
const ownerReturnTimeout = 15 * time.Second

// checkRecoveredLog corrects the recovered log. It returns when that log no longer relies on replicas that oldState shows
// to be outdated, or when ctx is done. oldState is this node's last cluster state from before the recovery.
func (rn *Runner) checkRecoveredLog(ctx context.Context, oldState *state.State) {
	if !rn.proposeCorrections(ctx, oldState, false) { // false: ownerReturnTimeout has not passed
		return
	}
	rn.group.Go(func() { // runs at most until ctx is done
		// Slack extends the timeout if this process is being scheduled late.
		if wait.Sleep(ctx, ownerReturnTimeout+rn.Slack()) == nil {
			rn.proposeCorrections(ctx, oldState, true)
		}
	})
}

// proposeCorrections proposes corrections until none is needed, and reports whether it has removed a backup. timedOut
// means that ownerReturnTimeout has passed.
func (rn *Runner) proposeCorrections(ctx context.Context, oldState *state.State, timedOut bool) (removedBackup bool) {
	for backoff := (wait.Backoff{Min: minProposalDelay, Max: maxProposalDelay}); ctx.Err() == nil; {
		corrections := recovery.Corrections(oldState, rn.Consensus.State(), rn.Self, timedOut)
		// Outdated backups are removed only once. A backup that exists after that is a new copy of its owner, and must stay.
		if removedBackup || timedOut {
			corrections = slices.DeleteFunc(corrections, recovery.Correction.RemovesBackup)
		}
		if len(corrections) == 0 {
			break
		}
		for _, c := range corrections {
			if c.FailedPipeline != nil {
				rn.Hooks.Sometimes("a recovered log names outdated state")
				rn.stopPipeline(c.FailedPipeline.WithDraining(), recovery.ErrOutdatedReplica)
				rn.checkpoints.DropPipeline(c.FailedPipeline.Name)
			}
		}
		var err error
		for _, c := range corrections {
			err = errors.Join(err, rn.Consensus.Propose(ctx, c.Cmd))
		}
		if err == nil {
			rn.Log.Warn("the recovered log named an outdated copy of state, which is discarded", "pipeline", corrections[0].Cmd.Name)
			removedBackup = removedBackup || slices.ContainsFunc(corrections, recovery.Correction.RemovesBackup)
			backoff.Reset()
		}
		_ = wait.Sleep(ctx, backoff.Next()) // The loop condition checks ctx.
	}
	return removedBackup
}
