package runner

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
)

// A tap is shared if all nodes of its role see the same partitions. Such a tap retires the partitions whose input was
// deleted on its server, such as those of a deleted Kafka topic. Retiring is an entry in the Raft log that moves the
// partition's claim and position to Pipeline.Retired, after which every node drops the partition. If the tap lists it
// again, it is added like a new one, and the log restores its position.

// deletionCheckInterval is how often the server is queried about the same missing partitions, as long as it does not
// confirm their deletion.
const deletionCheckInterval = 30 * time.Second

// deletionCheck is the last query about partitions that are in the log but missing from the tap's listing.
type deletionCheck struct {
	names     []string
	checkedAt time.Time
}

// retireDeleted retires the partitions in the log that are missing from listed, and that the server confirms as
// deleted. It returns when the cluster state reflects that, or the attempt has failed. Calls must not be concurrent.
func (t *tapRunner) retireDeleted(ctx context.Context, listed []string) {
	rr := t.role
	// caps holds the tap's optional capabilities. Deleted asks the server which of some partitions it has deleted.
	if rr.caps.Deleted == nil {
		return
	}
	claims, names := t.retirableClaims(listed)
	if slices.Equal(names, t.lastDeletionCheck.names) && time.Since(t.lastDeletionCheck.checkedAt) < deletionCheckInterval {
		return
	}
	if len(names) == 0 || !t.canRetire() {
		t.lastDeletionCheck = deletionCheck{}
		return
	}
	t.lastDeletionCheck = deletionCheck{names, time.Now()}
	deleted := rr.caps.Deleted(ctx, names)
	claims = slices.DeleteFunc(claims, func(c consensus.Claim) bool { return !slices.Contains(deleted, c.Partition) })
	for batch := range slices.Chunk(claims, consensus.CheckpointsMax) {
		t.lastDeletionCheck = deletionCheck{} // The next call retries whatever remains, without waiting for the interval.
		if err := t.proposeRetire(ctx, batch); err != nil {
			rr.Log.Debug("partitions not retired, trying again", "role", rr.key.Role, "err", err)
			return
		}
	}
	if len(deleted) > 0 {
		rr.Log.Warn("partitions are retired, since their input was deleted", "role", rr.key.Role, "partitions", len(deleted), "first", deleted[0])
	}
}

// canRetire reports whether all nodes run a release that supports retired partitions.
func (t *tapRunner) canRetire() bool {
	s := t.role.Consensus.State()
	// Rules is the cluster's feature version. KnowNewestRules checks whether all nodes support the newest one.
	return s.Rules >= consensus.NewestRules() || t.role.KnowNewestRules != nil && t.role.KnowNewestRules(s)
}

// retirableClaims returns the claims that this node may retire, and the names of their partitions. Only partitions that
// are missing from listed qualify. If a node is still reading one, only that node retires it, and only once all records
// that it has read are acked, because nobody could read them again.
func (t *tapRunner) retirableClaims(listed []string) (claims []consensus.Claim, names []string) {
	rr, s := t.role, t.role.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	keep := make(map[string]bool, len(listed))
	for _, name := range listed {
		keep[name] = true
	}
	rr.mu.Lock()
	for _, part := range rr.partitions {
		if part.run != nil && part.run.source != nil { // this node is reading the partition
			stats := part.run.source.Stats()
			keep[part.name] = keep[part.name] || stats.Read > stats.Acked
		}
	}
	rr.mu.Unlock()
	for _, c := range p.Claims {
		// Grows reports whether the tap keeps listing its partitions while it runs.
		eligible := c.Holder == rr.Self.ID || c.Done || !isHolderActive(s, c) || !rr.caps.Growing.Grows()
		if c.Role == rr.key.Role && c.Shared && eligible && !keep[c.Partition] {
			claims = append(claims, c)
			names = append(names, c.Partition)
		}
	}
	return claims, names
}

// proposeRetire returns when the cluster state no longer has the claims. The leader may reassign one meanwhile, so each
// attempt uses the newest claim numbers.
func (t *tapRunner) proposeRetire(ctx context.Context, claims []consensus.Claim) error {
	rr := t.role
	ctx, cancel := context.WithTimeout(ctx, maxRetryDelay)
	defer cancel()
	for {
		p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
		var remaining []consensus.Claim
		for _, c := range claims {
			if logged, known := p.Claim(c.Role, c.Partition); known {
				remaining = append(remaining, logged)
			}
		}
		if len(remaining) == 0 {
			return nil
		}
		_ = rr.Consensus.Propose(ctx, state.Retire(p.Name, remaining...)) // The next iteration checks the outcome.
		if err := wait.Sleep(ctx, minRetryDelay); err != nil {
			return err
		}
	}
}

// dropRetiredLocked removes retired shared partitions from the role once their reading has stopped. Their stats are
// added to the role's totals.
func (t *tapRunner) dropRetiredLocked(p consensus.Pipeline) {
	rr := t.role
	if rr.caps.Deleted == nil || !rr.caps.Shared { // A returning node may see its own local partition retired before it is readmitted.
		return
	}
	rr.partitions = slices.DeleteFunc(rr.partitions, func(part *tapPartition) bool {
		_, known := p.Claim(rr.key.Role, part.name)
		part.claimSeen = part.claimSeen || known
		same := func(c consensus.Claim) bool { return c.Role == rr.key.Role && c.Partition == part.name }
		if known || !part.claimSeen || part.run != nil || !slices.ContainsFunc(p.Retired.Claims, same) {
			return false // If this node still reads a partition without a claim, the tap's main loop stops that first.
		}
		rr.retiredStats.Read += part.pastStats.Read
		rr.retiredStats.Lines += part.pastStats.Lines
		rr.retiredStats.Bytes += part.pastStats.Bytes
		return true
	})
}

// awaitsPartitionsLocked reports whether a tap has no partitions left, but may get new ones.
func (rr *roleRunner) awaitsPartitionsLocked() bool {
	return len(rr.partitions) == 0 && rr.caps.Deleted != nil && rr.caps.Growing.Grows()
}

// warnIfPositionLost warns that the node may repeat or skip input that only it can see. The partitions of an evicted node
// are retired too, and the log keeps only a limited number of retired positions. If it has discarded any (Forgotten), a
// local partition that looks new may be one whose position was lost.
func (t *tapRunner) warnIfPositionLost(c consensus.Claim) {
	rr := t.role
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	isNew := c.Before == 0 && len(c.Position) == 0 && len(c.Ledger) == 0 // Before is the previous claim's number, and Ledger the read history.
	if p.Retired.Forgotten > 0 && isNew && !c.Shared && !rr.caps.ReadsOnce && rr.inlet == nil {
		rr.Log.Warn("a partition is read as a new one: if this node has read it before it was evicted, its position is forgotten, "+
			"and its lines may come twice, or be skipped by from: end", "role", rr.key.Role, "partition", c.Partition)
	}
}
