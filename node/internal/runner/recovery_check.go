package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/topology"
)

// A cluster recovery rebuilds the Raft log from what surviving nodes know, and may lose the newest entries. The taps'
// positions may then be ahead of the stored state of the stateful roles.
//
// Any one cluster state lists both the taps' positions and the replicas of each shard, and those replicas contain all
// input up to those positions. But a node that saw more of the old log than the recovery did may know later positions.
// The input up to them is only in the replicas that this node's last cluster state lists. Any other replica is outdated,
// and resuming from it would silently lose acked input.
//
// Before such a node acts on the new log, it therefore compares the two cluster states. It removes outdated backups, and
// fails a pipeline whose owner replica is outdated. Throughout this file, prev is a pipeline before the recovery, and p is
// the same pipeline after it.

// ownerReturnTimeout is how long to wait for the absent owner of a shard after its outdated backup was removed, before
// the pipeline fails. Waiting helps because nodes that were lost together often return together.
const ownerReturnTimeout = 15 * time.Second

// logCorrection is a command that the recovered log needs.
type logCorrection struct {
	cmd            state.Command
	failedPipeline *state.Pipeline // non-nil if the command is a step in failing this pipeline
}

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
	for backoff := (wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}); ctx.Err() == nil; {
		corrections := neededCorrections(oldState, rn.Consensus.State(), rn.Self, timedOut)
		// Outdated backups are removed only once. A backup that exists after that is a new copy of its owner, and must stay.
		if removedBackup || timedOut {
			corrections = slices.DeleteFunc(corrections, removesBackup)
		}
		if len(corrections) == 0 {
			break
		}
		for _, c := range corrections {
			if c.failedPipeline != nil {
				rn.Hooks.Sometimes("a recovered log names outdated state")
				rn.stopPipeline(c.failedPipeline.WithDraining(), errOutdatedReplica) // Whole is the definition including draining roles.
				rn.checkpoints.dropPipeline(c.failedPipeline.Name)
			}
		}
		var err error
		for _, c := range corrections {
			err = errors.Join(err, rn.Consensus.Propose(ctx, c.cmd))
		}
		if err == nil {
			rn.Log.Warn("the recovered log named an outdated copy of state, which is discarded", "pipeline", corrections[0].cmd.Name)
			removedBackup = removedBackup || slices.ContainsFunc(corrections, removesBackup)
			backoff.Reset()
		}
		_ = wait.Sleep(ctx, backoff.Next()) // The loop condition checks ctx.
	}
	return removedBackup
}

func removesBackup(c logCorrection) bool { return c.failedPipeline == nil }

var errOutdatedReplica = errors.New("the cluster was recovered with an outdated copy of its state, which lacks input that was acked later")

// neededCorrections returns the next commands that the recovered state newState needs, given the state oldState that
// this node had before the recovery. It is pure.
func neededCorrections(oldState, newState *state.State, self topology.Node, timedOut bool) (corrections []logCorrection) {
	for _, prev := range oldState.Pipelines {
		p, known := newState.Pipeline(prev.Name)
		if !known || p.Created != prev.Created {
			continue
		}
		for _, r := range p.Roles {
			// Despite its name, KindWhole is the kind of every role with state.
			if r.Kind != topology.KindWhole || !wouldSkipLostInput(oldState, prev, p, r.Name, self) {
				continue
			}
			outdated, staleBackups := findOutdatedState(newState, prev, p, r.Name, timedOut)
			switch {
			case outdated && p.Failed == nil:
				failure := state.Failure{Reason: outdatedReason(p, r.Name), ExitCode: 1, Role: r.Name}
				corrections = append(corrections, logCorrection{state.FailWith(p.Name, failure), &p})
			case outdated: // Remove the shards, so that neither weir apply nor a schedule can resume the pipeline.
				if changes := replicaRemovals(p.ShardsOf(r.Name)); len(changes) > 0 {
					// A Regroup command changes the replicas of a role's shards.
					corrections = append(corrections, logCorrection{state.Regroup(p.Name, r.Name, changes...), &p})
				}
			case len(staleBackups) > 0:
				corrections = append(corrections, logCorrection{cmd: state.Regroup(p.Name, r.Name, replicaRemovals(staleBackups)...)})
			}
		}
	}
	return corrections
}

func outdatedReason(p state.Pipeline, role string) string {
	remedy := "read all input again with weir apply --from-start"
	if p.Owner != "" { // The pipeline belongs to a foreground command such as weir run, and was not started by weir apply.
		remedy = "run this again"
	}
	return fmt.Sprintf("role %s: %v: %s", role, errOutdatedReplica, remedy)
}

// findOutdatedState reports whether the recovered pipeline p would resume a role from different spool files or shard
// owners than prev used. staleBackups has the shards of which only the backup is outdated.
func findOutdatedState(newState *state.State, prev, p state.Pipeline, role string, timedOut bool) (outdated bool, staleBackups []state.Shard) {
	// A role that keeps its state in spool files has a claim on each node's spool, as a tap has on a partition. A claim's
	// Number is the index of its log entry, and Before is the index of the claim that it replaced. Lacks reports whether the
	// recovery lost the entry with an index. The spool is outdated if both entries were lost, unless the new log has a claim
	// on that spool with the same generation.
	for _, c := range prev.Claims {
		claimLost := newState.Lacks(c.Number) && (c.PreviousNumber == 0 || newState.Lacks(c.PreviousNumber))
		if c.Role == role && prev.Spooled(role) && claimLost {
			claim, known := p.Claim(role, c.Partition)
			outdated = outdated || !known || claim.Gen != c.Gen
		}
	}
	shards := p.ShardsOf(role)
	for _, prevShard := range prev.ShardsOf(role) {
		switch {
		// The owner had not reported a store on its disk yet, or the recovery kept the shard's last change.
		case prevShard.Owner.Store == 0 || !newState.Lacks(prevShard.Epoch):
		// The new log does not have this shard. CreatedIndex is the index of the entry that created it. If the recovery did not lose that
		// entry, the shard is gone only because the pipeline has been restarted from scratch since.
		case prevShard.Number >= len(shards) || shards[prevShard.Number].CreatedIndex != prevShard.CreatedIndex:
			outdated = outdated || newState.Lacks(prevShard.CreatedIndex)
		case !hasReplica(prevShard, shards[prevShard.Number].Owner):
			outdated = true
		// With the backup removed, only the owner has the data. Stop waiting for it after ownerReturnTimeout.
		case shards[prevShard.Number].Backup.Node == "":
			outdated = outdated || timedOut && !isInRoster(newState, shards[prevShard.Number].Owner.Node)
		case !hasReplica(prevShard, shards[prevShard.Number].Backup):
			staleBackups = append(staleBackups, shards[prevShard.Number])
		}
	}
	return outdated, staleBackups
}

// hasReplica reports whether r is the owner or the backup of a shard. Replica.Store is the ID of the key-value store on
// the replica's disk. It is 0 until the shard's first owner has reported it, and the recovery may have lost that report.
// If r.Store is 0, the node alone is compared, because that node will report the same store again.
func hasReplica(sh state.Shard, r state.Replica) bool {
	return r.Node != "" && (r == sh.Owner || r == sh.Backup || r.Store == 0 && r.Node == sh.Owner.Node)
}

// wouldSkipLostInput reports whether, now that this node is back, the pipeline would resume beyond input that is missing
// from a role's state. If not, the taps reread that input from the positions in the recovered log, and no correction is
// needed.
func wouldSkipLostInput(oldState *state.State, prev, p state.Pipeline, role string, self topology.Node) bool {
	upstream := prev.Upstream(role)
	return slices.ContainsFunc(prev.Roles, func(r topology.Role) bool {
		isUpstream := slices.Contains(upstream, r.Name)
		switch serves := prev.ServedBy(self, r.Name); {
		// isStateCurrent means that oldState lists this incarnation of the node. Its roles have then kept running, and know later
		// positions.
		case serves && isStateCurrent(oldState, self):
			return true
		// An upstream tap skips the input if it runs on this node, which may know later positions. It also does so if it has no
		// partitions in the log, because such a tap cannot reread its input.
		case isUpstream && r.Kind == topology.KindTap:
			return serves || len(prev.Partitions(r.Name)) == 0
		// Another stateful role upstream or downstream has state on this node, which may reflect the later acks.
		case r.Kind == topology.KindWhole && r.Name != role && (isUpstream || slices.Contains(prev.Upstream(r.Name), role)):
			return usesStateOnNode(prev, p, r.Name, self.ID)
		}
		return false
	})
}

// usesStateOnNode reports whether p still uses stored state of a role that the given node had in prev.
func usesStateOnNode(prev, p state.Pipeline, role string, id topology.NodeID) bool {
	if prev.Spooled(role) {
		return slices.ContainsFunc(prev.Claims, func(c state.Claim) bool { return c.Role == role && c.Holder == id })
	}
	for _, prevShard := range prev.ShardsOf(role) {
		for _, own := range []state.Replica{prevShard.Owner, prevShard.Backup} {
			if own.Node == id && slices.ContainsFunc(p.ShardsOf(role), func(sh state.Shard) bool { return hasReplica(sh, own) }) {
				return true
			}
		}
	}
	return false
}

// replicaRemovals returns the changes that remove one replica from each shard: the backup if there is one, and
// otherwise the owner.
func replicaRemovals(shards []state.Shard) (changes []state.ShardChange) {
	for _, sh := range shards {
		c := state.ShardChange{Kind: state.ShardLost, Number: sh.Number, Epoch: sh.Epoch, Replica: sh.Backup}
		if sh.Backup.Node == "" {
			c.Replica = sh.Owner
		}
		if !sh.Lost && c.Replica.Store != 0 {
			changes = append(changes, c)
		}
	}
	return changes
}
