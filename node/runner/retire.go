package runner

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
)

// A shared tap retires the partitions whose input was deleted at its server. Each node then drops them. If the tap lists one again, it
// is announced like a new one, and the log brings back its position.

// unlistedEvery is how often the server is asked again about the same partitions, if it has not called them deleted.
const unlistedEvery = 30 * time.Second

// unlisted is the last question about partitions that the log has and the tap has not listed.
type unlisted struct {
	names []string
	asked time.Time
}

// retireDeleted retires those partitions of the log that are not listed, and that the server calls deleted. It returns when the State
// shows that, or has failed to. Only one goroutine at a time calls it.
func (t *tapRunner) retireDeleted(ctx context.Context, listed []string) {
	rr := t.rr
	if rr.can.Deleted == nil {
		return
	}
	claims, names := t.idleUnlisted(listed)
	if slices.Equal(names, t.unlisted.names) && time.Since(t.unlisted.asked) < unlistedEvery {
		return
	}
	if len(names) == 0 || !t.mayRetire() {
		t.unlisted = unlisted{}
		return
	}
	t.unlisted = unlisted{names, time.Now()}
	deleted := rr.can.Deleted(ctx, names)
	claims = slices.DeleteFunc(claims, func(c consensus.Claim) bool { return !slices.Contains(deleted, c.Partition) })
	for batch := range slices.Chunk(claims, consensus.CheckpointsMax) {
		t.unlisted = unlisted{} // What is still there in the next round is tried again.
		if err := t.proposeRetire(ctx, batch); err != nil {
			rr.Log.Debug("partitions not retired, trying again", "role", rr.key.Role, "err", err)
			return
		}
	}
	if len(deleted) > 0 {
		rr.Log.Warn("partitions are retired, since their input was deleted", "role", rr.key.Role, "partitions", len(deleted), "first", deleted[0])
	}
}

// mayRetire reports whether all nodes know retired partitions.
func (t *tapRunner) mayRetire() bool {
	s := t.rr.Consensus.State()
	return s.Rules >= consensus.NewestRules() || t.rr.KnowNewestRules != nil && t.rr.KnowNewestRules(s)
}

// idleUnlisted returns the claims that this node may retire, and their partitions. A living holder retires its own, once all that it has
// read is acked: nobody could read that again.
func (t *tapRunner) idleUnlisted(listed []string) (claims []consensus.Claim, names []string) {
	rr, s := t.rr, t.rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	stays := make(map[string]bool, len(listed))
	for _, name := range listed {
		stays[name] = true
	}
	rr.mu.Lock()
	for _, part := range rr.partitions {
		if part.run != nil && part.run.source != nil {
			stats := part.run.source.Stats()
			stays[part.name] = stays[part.name] || stats.Read > stats.Acked
		}
	}
	rr.mu.Unlock()
	for _, c := range p.Claims {
		ours := c.Holder == rr.Self.ID || c.Done || !serves(s, c) || !rr.can.Growing.Grows()
		if c.Role == rr.key.Role && c.Shared && ours && !stays[c.Partition] {
			claims = append(claims, c)
			names = append(names, c.Partition)
		}
	}
	return claims, names
}

// proposeRetire returns when the State no longer has the claims. The leader may assign one meanwhile, so it tries with the newest numbers.
func (t *tapRunner) proposeRetire(ctx context.Context, claims []consensus.Claim) error {
	rr := t.rr
	ctx, cancel := context.WithTimeout(ctx, retryMax)
	defer cancel()
	for {
		p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
		var left []consensus.Claim
		for _, c := range claims {
			if now, known := p.Claim(c.Role, c.Partition); known {
				left = append(left, now)
			}
		}
		if len(left) == 0 {
			return nil
		}
		_ = rr.Consensus.Propose(ctx, state.Retire(p.Name, left...)) // The loop sees the outcome.
		if err := wait.Sleep(ctx, retryMin); err != nil {
			return err
		}
	}
}

// dropRetiredLocked stops the reading of shared partitions that were retired, and then drops them. Their counts stay with the role.
func (t *tapRunner) dropRetiredLocked(p consensus.Pipeline) {
	rr := t.rr
	if rr.can.Deleted == nil || !rr.can.Shared { // A node that returns may see its own partition retired before it is admitted.
		return
	}
	rr.partitions = slices.DeleteFunc(rr.partitions, func(part *partition) bool {
		_, known := p.Claim(rr.key.Role, part.name)
		part.logged = part.logged || known
		same := func(c consensus.Claim) bool { return c.Role == rr.key.Role && c.Partition == part.name }
		if known || !part.logged || part.run != nil || !slices.ContainsFunc(p.Retired.Claims, same) {
			return false // decide stops a run whose claim is gone.
		}
		rr.retired.Read += part.past.Read
		rr.retired.Lines += part.past.Lines
		rr.retired.Bytes += part.past.Bytes
		return true
	})
}

// awaitsPartitionsLocked reports whether a tap has lost all its partitions, and may get others.
func (rr *roleRun) awaitsPartitionsLocked() bool {
	return len(rr.partitions) == 0 && rr.can.Deleted != nil && rr.can.Growing.Grows()
}

// warnOfForgotten says that a node may repeat or skip its own input, if it begins a partition whose position the log may have dropped.
func (t *tapRunner) warnOfForgotten(c consensus.Claim) {
	rr := t.rr
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	isNew := c.Before == 0 && len(c.Position) == 0 && len(c.Ledger) == 0
	if p.Retired.Forgotten > 0 && isNew && !c.Shared && !rr.can.ReadsOnce && rr.inlet == nil {
		rr.Log.Warn("a partition is read as a new one: if this node has read it before it was evicted, its position is forgotten, "+
			"and its lines may come twice, or be skipped by from: end", "role", rr.key.Role, "partition", c.Partition)
	}
}
