package taps

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/node/internal/membership"
	"weir/stream"
	"weir/stream/wire"
)

// Position migration keeps a tap from reading its input again after the user edits its path or pattern. Such an edit
// gives the tap partitions with new names, while the Raft log still has the claims of the old ones. In this file,
// "previous" describes a partition, claim or generation from before the edit. Each claim has a read history, which says
// what input its generations have read.
//
//  1. The tap finishes the previous partitions that are incomplete, so that their histories cover all that was read.
//  2. Only then does it claim its own partitions, whose histories are derived from the previous ones.
//
// Each new claim gets a higher number. So if two partitions cover the same input, this order ensures that the one with
// the higher claim number has read it later.
//
// The connector's part of the work is behind the interface connector.PositionMigrator. A role lists the optional
// capabilities of its tap in the field caps, and caps.Migrator is the migrator, or nil if the tap has none.
//
// A tap or a claim is Shared if all nodes of the role see the same input. Otherwise the input is local to one node, and
// the log names each partition NODE:PARTITION.

// LocalName returns the tap's own name for the partition of a claim, which lacks the prefix that identifies a node.
func LocalName(c state.Claim) string {
	if c.Shared {
		return c.Partition
	}
	_, name, _ := strings.Cut(c.Partition, ":")
	return name
}

// progressOfClaim returns what has been read under a claim, with the partition named as the tap names it.
func progressOfClaim(c state.Claim) connector.PartitionProgress {
	progress := connector.PartitionProgress{Partition: LocalName(c), ReadHistory: c.ReadHistory}
	if !c.Done || len(c.ReadHistory) == 0 { // The read history of a finished partition covers all of it, so no position is needed.
		progress.Position = c.Position
		progress.Acked = c.Next > 0 // Next is the sequence number of the first unacked record.
	}
	return progress
}

// previousClaims returns the claims under which the role has read this node's input by another name, oldest first.
// Files that only another node can see count as a different input, whatever they contain.
func (t *Reader) previousClaims(p state.Pipeline) (claims []state.Claim) {
	// A role with state, such as an aggregate, is also run as a tap, in order to read its own stored output. Unlike a real
	// tap, it has an inlet. Its output is never migrated.
	if t.caps.Migrator == nil || t.StoresInput {
		return nil
	}
	for _, c := range p.Claims {
		// t.owner is the NODE in the names of this node's local partitions. c.Successor names the node that took the partition
		// over after a restore from backup.
		visible := c.Shared || t.caps.Shared || c.Successor == t.owner || strings.HasPrefix(c.Partition, t.owner+":")
		if c.Role != t.Key.Role || !visible {
			continue
		}
		// The migrator says whether the partition is one that the tap still has (RelationCurrent), or one from before an edit.
		// A partition that the tap still has counts as previous too, if the edit has changed whether the tap is shared.
		relation := t.caps.Migrator.Classify(connector.PartitionProgress{Partition: LocalName(c)})
		if relation == connector.RelationPrevious || relation == connector.RelationCurrent && c.Shared != t.caps.Shared {
			claims = append(claims, c)
		}
	}
	slices.SortStableFunc(claims, func(a, b state.Claim) int { return cmp.Compare(a.Number, b.Number) })
	return claims
}

// addPreviousLocked adds the unfinished previous partitions to the role, and reports whether the tap's own partitions
// must wait for any. Once there are none left, it stops looking. Another node may start later with a different pipeline
// file, and this node would otherwise mistake that node's partitions for previous ones, and finish them.
func (t *Reader) addPreviousLocked(s *state.State, p state.Pipeline) (mustWait bool) {
	if t.migrated {
		return false
	}
	for _, c := range t.previousClaims(p) {
		if c.Done {
			continue
		}
		mustWait = true
		if !slices.ContainsFunc(t.partitions, func(part *partitionState) bool { return part.name == c.Partition }) {
			t.partitions = append(t.partitions, &partitionState{name: c.Partition, localName: LocalName(c), isPrevious: true})
		}
	}
	t.migrated = !mustWait && membership.IsCurrent(s, t.Self) // A state that was loaded from disk may be old, and lack some claims.
	return mustWait
}

// progressAt returns what has been read under the claim of run, up to a low-water mark. A partitionRun is one attempt
// to read a partition under one claim.
func progressAt(run *partitionRun, mark wire.LowWater) connector.PartitionProgress {
	return connector.PartitionProgress{Partition: run.part.localName, ReadHistory: run.claim.ReadHistory, Position: mark.Position, Acked: mark.Next > 0}
}

// selectTap returns the tap that reads the claim's generation from a low-water mark on. It returns nil for a previous
// generation that cannot be resumed, such as one that has not started, or whose claim or tap is shared. If migration
// changes the read history, selectTap starts a new generation instead, and returns errRestartRead.
func (t *Reader) selectTap(run *partitionRun, from wire.LowWater) (stream.Tap, error) {
	migrator, started := t.caps.Migrator, from.Position != nil
	if migrator == nil || t.StoresInput {
		// Nothing is migrated. tapAfterHistory returns the role's own tap, set up to skip what the read history covers.
		return t.tapAfterHistory(run, started)
	}
	relation := migrator.Classify(progressAt(run, from))
	run.isPrevious = run.part.isPrevious || started && relation == connector.RelationPrevious
	switch {
	// No leader has confirmed the claim, so its position may be out of date.
	case run.isPrevious && run.leaderless:
		return nil, errPositionUnconfirmed
	case run.isPrevious && (!started || run.claim.Shared || t.caps.Shared):
		return nil, nil
	case run.isPrevious:
		return migrator.ResumePrevious(run.ctx, t.Role.Dir, progressAt(run, from)), nil
	case started || len(run.claim.ReadHistory) > 0 && relation == connector.RelationCurrent:
		return t.tapAfterHistory(run, started)
	}
	history, err := t.migrateHistory(run, run.claim.ReadHistory)
	switch {
	case err != nil:
		return nil, err
	case bytes.Equal(history, run.claim.ReadHistory):
		return t.tapAfterHistory(run, false)
	case run.leaderless:
		return nil, errPositionUnconfirmed
	}
	return nil, t.startGeneration(run, t.nextGenerationID(), history)
}

// migrateHistory extends a partition's read history by what the role has read of the same input under previous claims.
// A history that is not empty already includes the claims that are older than run.claim, so only newer ones are merged.
func (t *Reader) migrateHistory(run *partitionRun, history []byte) ([]byte, error) {
	migrator, s := t.caps.Migrator, t.Consensus.State()
	if migrator == nil {
		return history, nil
	}
	p, _ := s.Pipeline(t.Key.Pipeline)
	var toMerge []connector.PartitionProgress
	for _, c := range t.previousClaims(p) {
		if len(history) == 0 || c.Number > run.claim.Number {
			toMerge = append(toMerge, progressOfClaim(c))
		}
	}
	own := connector.PartitionProgress{Partition: run.part.localName, ReadHistory: history}
	if len(toMerge) == 0 && migrator.Classify(own) != connector.RelationPrevious {
		return history, nil
	}
	return migrator.MergeHistories(run.ctx, t.Role.Dir, own, toMerge)
}

// closePreviousAt ends a previous generation at a low-water mark, without reading the rest of it.
func (t *Reader) closePreviousAt(run *partitionRun, mark wire.LowWater) error {
	history, err := t.caps.Migrator.AckedHistory(run.ctx, progressAt(run, mark))
	if err != nil {
		return err
	}
	return t.commitFinalHistory(run, history)
}

// concludePreviousRead records the outcome of resuming a previous generation. err is the error, if any, with which the
// reading has stopped.
func (t *Reader) concludePreviousRead(run *partitionRun, reader stream.HistoryReader, err error) error {
	switch {
	case errors.Is(err, stream.ErrReset): // The input that the generation was reading no longer exists.
		return t.closePreviousAt(run, run.acked)
	case err != nil || !run.source.Stats().Done:
		return err
	}
	// true says that the generation was read to its end.
	history, err := reader.ReadHistory(run.ctx, run.acked.Position, true)
	if err != nil {
		return err
	}
	return t.commitFinalHistory(run, history)
}

// commitFinalHistory stores the final read history of a previous generation. If the tap still has the partition, the
// history goes into the Raft log with the start of the next generation. Otherwise it is left in run, which is marked as
// done, and the runner writes it to the log later.
func (t *Reader) commitFinalHistory(run *partitionRun, history []byte) error {
	if !run.part.isPrevious {
		return t.startGeneration(run, t.nextGenerationID(), history)
	}
	run.history = history[:min(len(history), state.ReadHistoryBytesMax)]
	run.done = true
	return nil
}
