package taps

import (
	"context"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/internal/membership"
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

// retireDeleted retires the partitions that the server confirms as deleted. listed holds the partitions that the tap has
// just listed, and the server is asked only about those in the log that are missing from it. retireDeleted returns when
// the cluster state reflects the change, or the attempt has failed. Calls must not be concurrent.
func (t *Reader) retireDeleted(ctx context.Context, listed []string) {
	// Deleted asks the server which of some partitions it has deleted.
	if t.caps.Deleted == nil {
		return
	}
	claims, names := t.retirableClaims(listed)
	if slices.Equal(names, t.lastDeletionCheck.names) && time.Since(t.lastDeletionCheck.checkedAt) < deletionCheckInterval {
		return
	}
	if len(names) == 0 {
		t.lastDeletionCheck = deletionCheck{}
		return
	}
	t.lastDeletionCheck = deletionCheck{names, time.Now()}
	deleted := t.caps.Deleted(ctx, names)
	claims = slices.DeleteFunc(claims, func(c state.Claim) bool { return !slices.Contains(deleted, c.Partition) })
	for batch := range slices.Chunk(claims, state.CheckpointsMax) { // CheckpointsMax is how many claims fit into one log entry.
		t.lastDeletionCheck = deletionCheck{} // The next call retries whatever remains, without waiting for the interval.
		if err := t.proposeRetire(ctx, batch); err != nil {
			t.Log.Debug("partitions not retired, trying again", "role", t.Key.Role, "err", err)
			return
		}
	}
	if len(deleted) > 0 {
		t.Log.Warn("partitions are retired, since their input was deleted", "role", t.Key.Role, "partitions", len(deleted), "first", deleted[0])
	}
}

// retirableClaims returns the claims that this node may retire, and the names of their partitions. Only partitions that
// are missing from listed qualify. If a node is still reading one, retiring it is normally left to that node. That node
// waits until all records that it has read are acked, because with the input deleted, nobody could read them again.
func (t *Reader) retirableClaims(listed []string) (claims []state.Claim, names []string) {
	s := t.Consensus.State()
	p, _ := s.Pipeline(t.Key.Pipeline)
	keep := make(map[string]bool, len(listed))
	for _, name := range listed {
		keep[name] = true
	}
	t.mu.Lock()
	for _, part := range t.partitions {
		if part.run != nil && part.run.source != nil { // this node is reading the partition
			stats := part.run.source.Stats()
			keep[part.name] = keep[part.name] || stats.Read > stats.Acked
		}
	}
	t.mu.Unlock()
	for _, c := range p.Claims {
		// Grows reports whether the tap keeps listing its partitions while it runs. If it does not, the node that holds the claim
		// would not notice the deletion, so any node may retire the partition.
		eligible := c.Holder == t.Self.ID || c.Done || !membership.IsHolderActive(s, c) || !t.caps.Growing.Grows()
		if c.Role == t.Key.Role && c.Shared && eligible && !keep[c.Partition] {
			claims = append(claims, c)
			names = append(names, c.Partition)
		}
	}
	return claims, names
}

// proposeRetire returns when the cluster state no longer has the claims. The leader may reassign one meanwhile, so each
// attempt uses the newest claim numbers.
func (t *Reader) proposeRetire(ctx context.Context, claims []state.Claim) error {
	ctx, cancel := context.WithTimeout(ctx, maxRetryDelay) // The longest delay between retries also serves as the timeout.
	defer cancel()
	for {
		p := t.pipeline()
		var remaining []state.Claim
		for _, c := range claims {
			if logged, known := p.Claim(c.Role, c.Partition); known {
				remaining = append(remaining, logged)
			}
		}
		if len(remaining) == 0 {
			return nil
		}
		_ = t.Consensus.Propose(ctx, state.Retire(p.Name, remaining...)) // The next iteration checks the outcome.
		if err := wait.Sleep(ctx, minRetryDelay); err != nil {
			return err
		}
	}
}

// dropRetiredLocked removes retired shared partitions from the role once their reading has stopped. Their stats are
// added to the role's totals.
func (t *Reader) dropRetiredLocked(p state.Pipeline) {
	// The log also retires the partitions that only an evicted node can read. If that node returns, it may see them as retired
	// until it is readmitted, and must not drop them. Only shared taps therefore drop partitions here.
	if t.caps.Deleted == nil || !t.caps.Shared {
		return
	}
	t.partitions = slices.DeleteFunc(t.partitions, func(part *partitionState) bool {
		_, known := p.Claim(t.Key.Role, part.name)
		part.claimSeen = part.claimSeen || known
		same := func(c state.Claim) bool { return c.Role == t.Key.Role && c.Partition == part.name }
		// Drop a partition only if this node has seen its claim, the claim has since moved to p.Retired, and reading has stopped.
		// If this node is still reading it, the tap's main loop stops that first.
		if known || !part.claimSeen || part.run != nil || !slices.ContainsFunc(p.Retired.Claims, same) {
			return false
		}
		t.retiredStats.Read += part.pastStats.Read
		t.retiredStats.Lines += part.pastStats.Lines
		t.retiredStats.Bytes += part.pastStats.Bytes
		return true
	})
}

// awaitsPartitionsLocked reports whether a tap has no partitions left, but may get new ones.
func (t *Reader) awaitsPartitionsLocked() bool {
	return len(t.partitions) == 0 && t.caps.Deleted != nil && t.caps.Growing.Grows()
}

// warnIfPositionLost warns that the node may repeat or skip input that only it can see. The partitions of an evicted node
// are retired too, and the log keeps only a limited number of retired positions. If it has discarded any (Forgotten), a
// local partition that looks new may be one whose position was lost.
func (t *Reader) warnIfPositionLost(c state.Claim) {
	p := t.pipeline()
	isNew := c.PreviousNumber == 0 && len(c.Position) == 0 && len(c.ReadHistory) == 0
	// ReadsOnce marks a tap that stores no positions at all. A role with an inlet is no real tap, but emits the output of a
	// whole-input role.
	if p.Retired.Forgotten > 0 && isNew && !c.Shared && !t.caps.ReadsOnce && !t.StoresInput {
		t.Log.Warn("a partition is read as a new one: if this node has read it before it was evicted, its position was deleted, "+
			"and its lines may be duplicated, or be skipped by from: end", "role", t.Key.Role, "partition", c.Partition)
	}
}
