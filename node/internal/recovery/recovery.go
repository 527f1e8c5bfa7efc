// Package recovery finds the state that a cluster recovery has left outdated. It is pure.
//
// A cluster recovery rebuilds the Raft log from what surviving nodes know, and may lose the newest entries. The taps'
// positions may then be ahead of the stored state of the stateful roles.
//
// Any one cluster state lists both the taps' positions and the replicas of each shard, and those replicas contain all
// input up to those positions. But a node that saw more of the old log than the recovery did may know later positions.
// The input up to them is only in the replicas that this node's last cluster state lists. Any other replica is outdated,
// and resuming from it would silently lose acked input.
//
// Before such a node acts on the new log, it therefore compares the two cluster states. It removes outdated backups, and
// fails a pipeline whose owner replica is outdated. Throughout this package, prev is a pipeline before the recovery, and p is
// the same pipeline after it.
package recovery

import (
	"errors"
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/node/internal/membership"
	"weir/topology"
)

// Correction is a command that the recovered log needs.
type Correction struct {
	Cmd            state.Command
	FailedPipeline *state.Pipeline // non-nil if the command is a step in failing this pipeline
}

// RemovesBackup reports whether the correction only removes outdated backups.
func (c Correction) RemovesBackup() bool { return c.FailedPipeline == nil }

// ErrOutdatedReplica is the reason for which a correction fails a pipeline.
var ErrOutdatedReplica = errors.New("the cluster was recovered with an outdated copy of its state, which lacks input that was acked later")

// Corrections returns the next commands that the recovered state newState needs, given the state oldState that
// this node had before the recovery. timedOut means that the absent owners of shards have had enough time to return.
func Corrections(oldState, newState *state.State, self topology.Node, timedOut bool) (corrections []Correction) {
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
				corrections = append(corrections, Correction{state.FailWith(p.Name, failure), &p})
			case outdated: // Remove the shards, so that neither weir apply nor a schedule can resume the pipeline.
				if changes := replicaRemovals(p.ShardsOf(r.Name)); len(changes) > 0 {
					// A Regroup command changes the replicas of a role's shards.
					corrections = append(corrections, Correction{state.Regroup(p.Name, r.Name, changes...), &p})
				}
			case len(staleBackups) > 0:
				corrections = append(corrections, Correction{Cmd: state.Regroup(p.Name, r.Name, replicaRemovals(staleBackups)...)})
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
	return fmt.Sprintf("role %s: %v: %s", role, ErrOutdatedReplica, remedy)
}

// findOutdatedState reports whether the recovered pipeline p would resume a role from different spool files or shard
// owners than prev used. staleBackups has the shards of which only the backup is outdated.
func findOutdatedState(newState *state.State, prev, p state.Pipeline, role string, timedOut bool) (outdated bool, staleBackups []state.Shard) {
	// A role that keeps its state in spool files has a claim on each node's spool, as a tap has on a partition. A claim's
	// Number is the index of its log entry, and PreviousNumber is the index of the claim that it replaced. Lacks reports whether the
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
		// With the backup removed, only the owner has the data. The wait for it is limited.
		case shards[prevShard.Number].Backup.Node == "":
			outdated = outdated || timedOut && !membership.Has(newState, shards[prevShard.Number].Owner.Node)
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
		// IsCurrent means that oldState lists this incarnation of the node. Its roles have then kept running, and know later
		// positions.
		case serves && membership.IsCurrent(oldState, self):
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
