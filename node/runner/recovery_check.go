package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/topology"
)

// A cluster recovery rebuilds the Raft log from what surviving nodes know, and may lose the newest entries. The taps'
// positions may then be ahead of the stored state of the stateful roles.
//
// In any one cluster state, the shard replicas that it lists contain all input up to its positions. But a node that saw
// more of the old log than the recovery did may know later positions. Only the replicas listed in that node's own last
// cluster state contain the input up to those. Resuming from other, outdated replicas would silently lose acked input.
//
// Before such a node acts on the new log, it therefore compares the two cluster states. It removes outdated backups, and
// fails a pipeline whose owner replica is outdated.

// ownerReturnTimeout is how long to wait for the absent owner of a shard after its outdated backup was removed, before
// the pipeline fails. Waiting helps because nodes that were lost together often return together.
const ownerReturnTimeout = 15 * time.Second

// logCorrection is a command that the recovered log needs.
type logCorrection struct {
	cmd            consensus.Command
	failedPipeline *consensus.Pipeline // non-nil if the command is a step in failing this pipeline
}

// checkRecoveredLog returns when the log no longer relies on replicas that old shows to be outdated, or when ctx is
// done. old is this node's last cluster state from before the recovery.
func (rn *Runner) checkRecoveredLog(ctx context.Context, old *consensus.State) {
	if !rn.proposeCorrections(ctx, old, false) { // false: ownerReturnTimeout has not passed
		return
	}
	rn.group.Go(func() { // runs at most until ctx is done
		// Slack extends the timeout if this process is being scheduled late.
		if wait.Sleep(ctx, ownerReturnTimeout+rn.Slack()) == nil {
			rn.proposeCorrections(ctx, old, true)
		}
	})
}

// proposeCorrections proposes corrections until none is needed, and reports whether it has removed a backup. timedOut
// means that ownerReturnTimeout has passed.
func (rn *Runner) proposeCorrections(ctx context.Context, old *consensus.State, timedOut bool) (removed bool) {
	for backoff := (wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}); ctx.Err() == nil; {
		due := neededCorrections(old, rn.Consensus.State(), rn.Self, timedOut)
		if removed || timedOut { // Any backup that exists by now is a fresh copy.
			due = slices.DeleteFunc(due, removesBackup)
		}
		if len(due) == 0 {
			break
		}
		for _, c := range due {
			if c.failedPipeline != nil {
				rn.stopPipeline(c.failedPipeline.Whole(), errOutdatedReplica) // Whole is the definition including draining roles.
				rn.checkpoints.dropPipeline(c.failedPipeline.Name)
			}
		}
		var err error
		for _, c := range due {
			err = errors.Join(err, rn.Consensus.Propose(ctx, c.cmd))
		}
		if err == nil {
			rn.Log.Warn("the recovered log named an outdated copy of state, which is given up", "pipeline", due[0].cmd.Name)
			removed = removed || slices.ContainsFunc(due, removesBackup)
			backoff.Reset()
		}
		_ = wait.Sleep(ctx, backoff.Next()) // The loop condition checks ctx.
	}
	return removed
}

func removesBackup(c logCorrection) bool { return c.failedPipeline == nil }

var errOutdatedReplica = errors.New("the cluster was recovered with an outdated copy of its state, which lacks input that was acked later")

// neededCorrections returns the next commands that the recovered state cur needs, given the state old that this node
// had before the recovery. It is pure.
func neededCorrections(old, cur *consensus.State, self topology.Node, timedOut bool) (due []logCorrection) {
	for _, prev := range old.Pipelines {
		p, known := cur.Pipeline(prev.Name)
		if !known || p.Created != prev.Created {
			continue
		}
		for _, r := range p.Roles {
			if r.Kind != topology.KindWhole || !wouldSkipLostInput(old, prev, p, r.Name, self) { // KindWhole covers all roles with state.
				continue
			}
			outdated, staleBackups := findOutdatedState(cur, prev, p, r.Name, timedOut)
			switch {
			case outdated && p.Failed == nil:
				due = append(due, logCorrection{consensus.Fail(p.Name, outdatedReason(p, r.Name), 1), &p}) // 1 is the exit code.
			case outdated: // Remove the shards, so that neither weir apply nor a schedule can resume the pipeline.
				if changes := replicaRemovals(p.ShardsOf(r.Name)); len(changes) > 0 {
					// A Regroup command changes the replicas of a role's shards.
					due = append(due, logCorrection{consensus.Regroup(p.Name, r.Name, changes...), &p})
				}
			case len(staleBackups) > 0:
				due = append(due, logCorrection{cmd: consensus.Regroup(p.Name, r.Name, replicaRemovals(staleBackups)...)})
			}
		}
	}
	return due
}

func outdatedReason(p consensus.Pipeline, role string) string {
	remedy := "read all input again with weir apply --from-start"
	if p.Owner != "" { // A CLI command runs the pipeline.
		remedy = "run this again"
	}
	return fmt.Sprintf("role %s: %v: %s", role, errOutdatedReplica, remedy)
}

// findOutdatedState reports whether the recovered pipeline p resumes a role from other stored state than prev used.
// staleBackups has the shards of which only the backup is outdated.
func findOutdatedState(cur *consensus.State, prev, p consensus.Pipeline, role string, timedOut bool) (outdated bool, staleBackups []consensus.Shard) {
	// First check state in spool files. State.Lacks reports whether the recovery lost a log index, and a claim's Number is
	// the index of its entry. The spool is outdated if the entries of both the role's claim and the previous claim (Before)
	// were lost, and the new log does not have the same generation.
	for _, c := range prev.Claims {
		claimLost := cur.Lacks(c.Number) && (c.Before == 0 || cur.Lacks(c.Before))
		if c.Role == role && prev.Spooled(role) && claimLost {
			claim, known := p.Claim(role, c.Partition)
			outdated = outdated || !known || claim.Gen != c.Gen
		}
	}
	shards := p.ShardsOf(role)
	for _, old := range prev.ShardsOf(role) {
		switch {
		case old.Owner.Store == 0 || !cur.Lacks(old.Epoch): // The shard had no store yet, or the recovery kept its last change.
		case old.Number >= len(shards) || shards[old.Number].Born != old.Born: // Born is the log index at which a shard was created.
			outdated = outdated || cur.Lacks(old.Born) // Otherwise the pipeline has started over since.
		case !hasReplica(old, shards[old.Number].Owner):
			outdated = true
		case shards[old.Number].Backup.Node == "":
			outdated = outdated || timedOut && !isInRoster(cur, shards[old.Number].Owner.Node)
		case !hasReplica(old, shards[old.Number].Backup):
			staleBackups = append(staleBackups, shards[old.Number])
		}
	}
	return outdated, staleBackups
}

// hasReplica reports whether r is the owner or the backup of a shard. Replica.Store identifies a replica's data, and is
// 0 until a first owner has reported it to the log. Such an owner matches by node, because it will report that same
// store.
func hasReplica(sh consensus.Shard, r consensus.Replica) bool {
	return r.Node != "" && (r == sh.Owner || r == sh.Backup || r.Store == 0 && r.Node == sh.Owner.Node)
}

// wouldSkipLostInput reports whether, now that this node is back, the pipeline would resume beyond input that is missing
// from a role's state. If not, the taps reread that input from the positions in the recovered log, and no correction is
// needed. prev and p are the pipeline before and after the recovery.
func wouldSkipLostInput(old *consensus.State, prev, p consensus.Pipeline, role string, self topology.Node) bool {
	upstream := prev.Upstream(role)
	return slices.ContainsFunc(prev.Roles, func(r topology.Role) bool {
		feeds := slices.Contains(upstream, r.Name)
		switch serves := prev.ServedBy(self, r.Name); {
		// The old state lists this incarnation of the node, so its roles have kept running and know later positions.
		case serves && isStateCurrent(old, self):
			return true
		case feeds && r.Kind == topology.KindTap: // A tap without claims cannot reread its input.
			return serves || len(prev.Partitions(r.Name)) == 0
		case r.Kind == topology.KindWhole && r.Name != role && (feeds || slices.Contains(prev.Upstream(r.Name), role)):
			return usesStateOnNode(prev, p, r.Name, self.ID)
		}
		return false
	})
}

// usesStateOnNode reports whether p still uses stored state of a role that the given node had in prev.
func usesStateOnNode(prev, p consensus.Pipeline, role string, id topology.NodeID) bool {
	if prev.Spooled(role) {
		return slices.ContainsFunc(prev.Claims, func(c consensus.Claim) bool { return c.Role == role && c.Holder == id })
	}
	for _, old := range prev.ShardsOf(role) {
		for _, own := range []consensus.Replica{old.Owner, old.Backup} {
			if own.Node == id && slices.ContainsFunc(p.ShardsOf(role), func(sh consensus.Shard) bool { return hasReplica(sh, own) }) {
				return true
			}
		}
	}
	return false
}

// replicaRemovals returns the changes that remove one replica from each shard: the backup if there is one, and
// otherwise the owner.
func replicaRemovals(shards []consensus.Shard) (changes []consensus.ShardChange) {
	for _, sh := range shards {
		c := consensus.ShardChange{Kind: consensus.ShardLost, Number: sh.Number, Epoch: sh.Epoch, Replica: sh.Backup}
		if sh.Backup.Node == "" {
			c.Replica = sh.Owner
		}
		if !sh.Lost && c.Replica.Store != 0 {
			changes = append(changes, c)
		}
	}
	return changes
}
