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

// The positions of any State match the replicas that it names. A node that knew more of the old log than a recovery did may bring later
// positions, which match only the replicas of its own last State. So it compares the two States before it follows the new log.

// ownerWait is how long the owner of a shard may stay away once its outdated backup is removed. Lost nodes often return together.
const ownerWait = 15 * time.Second

// correction is an entry that the new log needs.
type correction struct {
	cmd   consensus.Command
	fails *consensus.Pipeline // It is nil unless the entry is a step of that pipeline's failure.
}

// witness returns when the log no longer relies on state that old shows to be outdated, or ctx is done.
func (rn *Runner) witness(ctx context.Context, old *consensus.State) {
	if !rn.correct(ctx, old, false) {
		return
	}
	rn.group.Go(func() { // ended by ctx
		if wait.Sleep(ctx, ownerWait+rn.Slack()) == nil {
			rn.correct(ctx, old, true)
		}
	})
}

// correct proposes corrections until none is due, and reports whether it has removed a backup. late says that ownerWait is over.
func (rn *Runner) correct(ctx context.Context, old *consensus.State, late bool) (removed bool) {
	for pause := (wait.Backoff{Min: retryMin, Max: retryMax}); ctx.Err() == nil; {
		due := corrections(old, rn.Consensus.State(), rn.Self, late)
		if removed || late { // A backup is a new copy by now.
			due = slices.DeleteFunc(due, removesBackup)
		}
		if len(due) == 0 {
			break
		}
		for _, c := range due {
			if c.fails != nil {
				rn.stop(c.fails.Whole(), errOutdated)
				rn.checkpoints.forget(c.fails.Name)
			}
		}
		var err error
		for _, c := range due {
			err = errors.Join(err, rn.Consensus.Propose(ctx, c.cmd))
		}
		if err == nil {
			rn.Log.Warn("the recovered log named an outdated copy of state, which is given up", "pipeline", due[0].cmd.Name)
			removed = removed || slices.ContainsFunc(due, removesBackup)
			pause.Reset()
		}
		_ = wait.Sleep(ctx, pause.Next()) // The loop looks at ctx.
	}
	return removed
}

func removesBackup(c correction) bool { return c.fails == nil }

var errOutdated = errors.New("the cluster was recovered with an outdated copy of its state, which lacks input that was acked later")

// corrections returns the next entries that a recovered log needs, by what a node knew of the old one. It is pure.
func corrections(old, now *consensus.State, self topology.Node, late bool) (due []correction) {
	for _, was := range old.Pipelines {
		p, known := now.Pipeline(was.Name)
		if !known || p.Created != was.Created {
			continue
		}
		for _, r := range p.Roles {
			if r.Kind != topology.KindWhole || !bringsAcks(old, was, p, r.Name, self) {
				continue
			}
			outdated, spare := outdatedIn(now, was, p, r.Name, late)
			switch {
			case outdated && p.Failed == nil:
				due = append(due, correction{consensus.Fail(p.Name, outdatedReason(p, r.Name), 1), &p})
			case outdated: // Without its shards, neither an apply nor a schedule lets the pipeline go on.
				if changes := losses(p.ShardsOf(r.Name)); len(changes) > 0 {
					due = append(due, correction{consensus.Regroup(p.Name, r.Name, changes...), &p})
				}
			case len(spare) > 0:
				due = append(due, correction{cmd: consensus.Regroup(p.Name, r.Name, losses(spare)...)})
			}
		}
	}
	return due
}

func outdatedReason(p consensus.Pipeline, role string) string {
	remedy := "read all input again with weir apply --from-start"
	if p.Owner != "" {
		remedy = "run this again"
	}
	return fmt.Sprintf("role %s: %v: %s", role, errOutdated, remedy)
}

// outdatedIn reports whether p continues a role from other state than it had in was. spare are the shards of which only the backup is outdated.
func outdatedIn(now *consensus.State, was, p consensus.Pipeline, role string, late bool) (outdated bool, spare []consensus.Shard) {
	for _, c := range was.Claims {
		begunUnknown := now.Lacks(c.Number) && (c.Before == 0 || now.Lacks(c.Before))
		if c.Role == role && was.Spooled(role) && begunUnknown {
			is, known := p.Claim(role, c.Partition)
			outdated = outdated || !known || is.Gen != c.Gen
		}
	}
	shards := p.ShardsOf(role)
	for _, old := range was.ShardsOf(role) {
		switch {
		case old.Owner.Store == 0 || !now.Lacks(old.Epoch):
		case old.Number >= len(shards) || shards[old.Number].Born != old.Born:
			outdated = outdated || now.Lacks(old.Born) // Otherwise the pipeline has started over since.
		case !hasReplica(old, shards[old.Number].Owner):
			outdated = true
		case shards[old.Number].Backup.Node == "":
			outdated = outdated || late && !admitted(now, shards[old.Number].Owner.Node)
		case !hasReplica(old, shards[old.Number].Backup):
			spare = append(spare, shards[old.Number])
		}
	}
	return outdated, spare
}

// hasReplica reports whether r is the owner or the backup of a shard. A first owner that has yet to name its store will name that one.
func hasReplica(sh consensus.Shard, r consensus.Replica) bool {
	return r.Node != "" && (r == sh.Owner || r == sh.Backup || r.Store == 0 && r.Node == sh.Owner.Node)
}

// bringsAcks reports whether a role's lost input matters once this node is back. If not, the taps read it again from the log's positions.
func bringsAcks(old *consensus.State, was, p consensus.Pipeline, role string, self topology.Node) bool {
	upstream := was.Upstream(role)
	return slices.ContainsFunc(was.Roles, func(r topology.Role) bool {
		feeds := slices.Contains(upstream, r.Name)
		switch serves := was.ServedBy(self, r.Name); {
		case serves && current(old, self): // Its roles have run on, and know later positions.
			return true
		case feeds && r.Kind == topology.KindTap: // A tap without claims cannot read again.
			return serves || len(was.Partitions(r.Name)) == 0
		case r.Kind == topology.KindWhole && r.Name != role && (feeds || slices.Contains(was.Upstream(r.Name), role)):
			return keepsState(was, p, r.Name, self.ID)
		}
		return false
	})
}

// keepsState reports whether p still uses state of a role that a node had in was.
func keepsState(was, p consensus.Pipeline, role string, id topology.NodeID) bool {
	if was.Spooled(role) {
		return slices.ContainsFunc(was.Claims, func(c consensus.Claim) bool { return c.Role == role && c.Holder == id })
	}
	for _, old := range was.ShardsOf(role) {
		for _, own := range []consensus.Replica{old.Owner, old.Backup} {
			if own.Node == id && slices.ContainsFunc(p.ShardsOf(role), func(sh consensus.Shard) bool { return hasReplica(sh, own) }) {
				return true
			}
		}
	}
	return false
}

// losses returns the changes that take one replica from each shard: the backup, or else the owner.
func losses(shards []consensus.Shard) (changes []consensus.ShardChange) {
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
