package runner

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"weir/consensus"
	"weir/internal/connector"
	"weir/stream"
	"weir/stream/wire"
)

// Position migration keeps a tap from reading its input again after the user edits its path or pattern. Such an edit
// gives the tap partitions with new names, while the Raft log still has the claims of the previous ones. Each claim has
// a read history (Claim.Ledger), which says what input its generations, or passes over the input, have read.
//
//  1. The tap finishes the previous partitions that are incomplete, so that their histories cover all that was read.
//  2. Only then does it claim its own partitions, whose histories are derived from the previous ones.
//
// Because of this order, claim numbers tell which of two reads is the later one. The connector's part of the work is
// behind the interface connector.PositionMigrator.

// progressOfClaim returns what has been read under a claim, with the partition named as the tap names it.
func progressOfClaim(c consensus.Claim) connector.PartitionProgress {
	r := connector.PartitionProgress{Partition: c.Partition, Ledger: c.Ledger}
	if !c.Shared {
		_, r.Partition, _ = strings.Cut(c.Partition, ":")
	}
	if !c.Done || len(c.Ledger) == 0 {
		r.Position = c.Position
		r.Acked = c.Next > 0
	}
	return r
}

// previousClaims returns the claims under which the role has read this node's input by another name, oldest first.
// Files that only another node can see count as a different input, whatever they contain.
func (t *tapRunner) previousClaims(p consensus.Pipeline) (claims []consensus.Claim) {
	rr := t.role
	// caps.Heir is the tap's position migrator. A role with an inlet reads its own stored output, which is never migrated.
	if rr.caps.Heir == nil || rr.inlet != nil {
		return nil
	}
	for _, c := range p.Claims {
		// c.Heir names the node that took the partition over after a restore from backup. rr.Owner is this node's name.
		visible := c.Shared || rr.caps.Shared || c.Heir == rr.Owner || strings.HasPrefix(c.Partition, rr.Owner+":")
		if c.Role != rr.key.Role || !visible {
			continue
		}
		relation := rr.caps.Heir.Classify(connector.PartitionProgress{Partition: progressOfClaim(c).Partition})
		if relation == connector.RelationPrevious || relation == connector.RelationCurrent && c.Shared != rr.caps.Shared {
			claims = append(claims, c)
		}
	}
	slices.SortStableFunc(claims, func(a, b consensus.Claim) int { return cmp.Compare(a.Number, b.Number) })
	return claims
}

// addPreviousLocked adds the unfinished previous partitions to the role, and reports whether the tap's own partitions
// must wait for any. A node migrates only once. Otherwise it would also finish off the partitions of a node that
// started later with a different pipeline file.
func (t *tapRunner) addPreviousLocked(s *consensus.State, p consensus.Pipeline) (mustWait bool) {
	if t.migrated {
		return false
	}
	for _, c := range t.previousClaims(p) {
		if c.Done {
			continue
		}
		mustWait = true
		if !slices.ContainsFunc(t.role.partitions, func(part *tapPartition) bool { return part.name == c.Partition }) {
			t.role.partitions = append(t.role.partitions, &tapPartition{name: c.Partition, localName: progressOfClaim(c).Partition, isPrevious: true})
		}
	}
	t.migrated = !mustWait && isStateCurrent(s, t.role.Self)
	return mustWait
}

// progressAt returns what has been read under the claim of run, up to a low-water mark.
func progressAt(run *partitionRun, mark wire.LowWater) connector.PartitionProgress {
	return connector.PartitionProgress{Partition: run.part.localName, Ledger: run.claim.Ledger, Position: mark.Position, Acked: mark.Next > 0}
}

// selectTap returns the tap that reads the claim's generation from a low-water mark on. It returns nil for a previous
// generation that cannot be resumed. If migration changes the read history, it starts a new generation instead, and
// returns errRestartRead.
func (t *tapRunner) selectTap(run *partitionRun, from wire.LowWater) (stream.Tap, error) {
	migrator, started := t.role.caps.Heir, from.Position != nil
	if migrator == nil || t.role.inlet != nil {
		return t.tapAfterHistory(run, started)
	}
	relation := migrator.Classify(progressAt(run, from))
	run.isPrevious = run.part.isPrevious || started && relation == connector.RelationPrevious
	switch {
	case run.isPrevious && run.leaderless:
		return nil, errPositionUnconfirmed
	case run.isPrevious && (!started || run.claim.Shared || t.role.caps.Shared):
		return nil, nil
	case run.isPrevious:
		return migrator.ResumePrevious(run.ctx, t.role.cfg.Dir, progressAt(run, from)), nil
	case started || len(run.claim.Ledger) > 0 && relation == connector.RelationCurrent:
		return t.tapAfterHistory(run, started)
	}
	history, err := t.migrateHistory(run, run.claim.Ledger)
	switch {
	case err != nil:
		return nil, err
	case bytes.Equal(history, run.claim.Ledger):
		return t.tapAfterHistory(run, false)
	case run.leaderless:
		return nil, errPositionUnconfirmed
	}
	return nil, t.startGeneration(run, t.nextGenerationID(), history)
}

// migrateHistory extends a partition's read history by what the role has read of the same input under previous claims.
// A history that is not empty already covers the claims that are older than its own.
func (t *tapRunner) migrateHistory(run *partitionRun, history []byte) ([]byte, error) {
	migrator, s := t.role.caps.Heir, t.role.Consensus.State()
	if migrator == nil || !s.KeepsLedgers() { // The log may be too old to store read histories.
		return history, nil
	}
	p, _ := s.Pipeline(t.role.key.Pipeline)
	var later []connector.PartitionProgress
	for _, c := range t.previousClaims(p) {
		if len(history) == 0 || c.Number > run.claim.Number {
			later = append(later, progressOfClaim(c))
		}
	}
	own := connector.PartitionProgress{Partition: run.part.localName, Ledger: history}
	if len(later) == 0 && migrator.Classify(own) != connector.RelationPrevious {
		return history, nil
	}
	return migrator.MergeHistories(run.ctx, t.role.cfg.Dir, own, later)
}

// closePreviousAt ends a previous generation at a low-water mark, without reading the rest of it.
func (t *tapRunner) closePreviousAt(run *partitionRun, mark wire.LowWater) error {
	history, err := t.role.caps.Heir.AckedHistory(run.ctx, progressAt(run, mark))
	if err != nil {
		return err
	}
	return t.commitFinalHistory(run, history)
}

// concludePreviousRead records the outcome of resuming a previous generation, whose source has stopped with err.
func (t *tapRunner) concludePreviousRead(run *partitionRun, reader stream.LedgerReader, err error) error {
	switch {
	case errors.Is(err, stream.ErrReset):
		return t.closePreviousAt(run, run.acked)
	case err != nil || !run.source.Stats().Done:
		return err
	}
	history, err := reader.Ledger(run.ctx, run.acked.Position, true)
	if err != nil {
		return err
	}
	return t.commitFinalHistory(run, history)
}

// commitFinalHistory passes the final read history of a previous generation on to the log. If the partition still
// belongs to the tap, its next generation starts.
func (t *tapRunner) commitFinalHistory(run *partitionRun, history []byte) error {
	if !run.part.isPrevious {
		return t.startGeneration(run, t.nextGenerationID(), history)
	}
	run.history = history[:min(len(history), consensus.LedgerBytesMax)]
	run.done = true
	return nil
}
