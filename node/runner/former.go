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

// An edit of a path or a pattern gives a tap other partitions, and the log keeps the former ones. The tap first ends those that are
// unfinished, so that their ledgers have all that was read. Only then it claims its own, which take over from these ledgers. So the numbers
// of the claims tell which reading is the later one.

// readingOf returns what a claim has read.
func readingOf(c consensus.Claim) connector.PartitionProgress {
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

// formers returns the claims under which the role has read this node's input by another name, the oldest first. The files that only
// another node sees are another input, whatever they hold.
func (t *tapRunner) formers(p consensus.Pipeline) (claims []consensus.Claim) {
	rr := t.rr
	if rr.can.Heir == nil || rr.inlet != nil {
		return nil
	}
	for _, c := range p.Claims {
		seen := c.Shared || rr.can.Shared || c.Heir == rr.Owner || strings.HasPrefix(c.Partition, rr.Owner+":")
		if c.Role != rr.key.Role || !seen {
			continue
		}
		kin := rr.can.Heir.Classify(connector.PartitionProgress{Partition: readingOf(c).Partition})
		if kin == connector.RelationPrevious || kin == connector.RelationCurrent && c.Shared != rr.can.Shared {
			claims = append(claims, c)
		}
	}
	slices.SortStableFunc(claims, func(a, b consensus.Claim) int { return cmp.Compare(a.Number, b.Number) })
	return claims
}

// addFormerLocked adds the unfinished former partitions to those of this node, and reports whether its own must wait for any. A node
// does so only once, since it would otherwise end those of a node that has started later with another file.
func (t *tapRunner) addFormerLocked(s *consensus.State, p consensus.Pipeline) (waits bool) {
	if t.succeeded {
		return false
	}
	for _, c := range t.formers(p) {
		if c.Done {
			continue
		}
		waits = true
		if !slices.ContainsFunc(t.rr.partitions, func(part *partition) bool { return part.name == c.Partition }) {
			t.rr.partitions = append(t.rr.partitions, &partition{name: c.Partition, here: readingOf(c).Partition, former: true})
		}
	}
	t.succeeded = !waits && current(s, t.rr.Self)
	return waits
}

// readingAt returns what a run's claim has read up to a low water.
func readingAt(run *sourceRun, m wire.LowWater) connector.PartitionProgress {
	return connector.PartitionProgress{Partition: run.part.here, Ledger: run.claim.Ledger, Position: m.Position, Acked: m.Next > 0}
}

// tapAt returns the tap that reads a claim's generation from a low water on. It returns nil for a former generation that cannot go on.
func (t *tapRunner) tapAt(run *sourceRun, from wire.LowWater) (stream.Tap, error) {
	heir, begun := t.rr.can.Heir, from.Position != nil
	if heir == nil || t.rr.inlet != nil {
		return t.tapFor(run, begun)
	}
	kin := heir.Classify(readingAt(run, from))
	run.former = run.part.former || begun && kin == connector.RelationPrevious
	switch {
	case run.former && run.alone:
		return nil, errUnconfirmed
	case run.former && (!begun || run.claim.Shared || t.rr.can.Shared):
		return nil, nil
	case run.former:
		return heir.ResumePrevious(run.ctx, t.rr.cfg.Dir, readingAt(run, from)), nil
	case begun || len(run.claim.Ledger) > 0 && kin == connector.RelationCurrent:
		return t.tapFor(run, begun)
	}
	ledger, err := t.succeed(run, run.claim.Ledger)
	switch {
	case err != nil:
		return nil, err
	case bytes.Equal(ledger, run.claim.Ledger):
		return t.tapFor(run, false)
	case run.alone:
		return nil, errUnconfirmed
	}
	return nil, t.next(run, t.generation(), ledger)
}

// succeed returns a partition's ledger with what the role has read of its input under former claims. A ledger that is there
// has all of those that are older than its claim.
func (t *tapRunner) succeed(run *sourceRun, ledger []byte) ([]byte, error) {
	heir, s := t.rr.can.Heir, t.rr.Consensus.State()
	if heir == nil || !s.KeepsLedgers() {
		return ledger, nil
	}
	p, _ := s.Pipeline(t.rr.key.Pipeline)
	var later []connector.PartitionProgress
	for _, c := range t.formers(p) {
		if len(ledger) == 0 || c.Number > run.claim.Number {
			later = append(later, readingOf(c))
		}
	}
	own := connector.PartitionProgress{Partition: run.part.here, Ledger: ledger}
	if len(later) == 0 && heir.Classify(own) != connector.RelationPrevious {
		return ledger, nil
	}
	return heir.MergeHistories(run.ctx, t.rr.cfg.Dir, own, later)
}

// settle ends a former generation at a low water.
func (t *tapRunner) settle(run *sourceRun, at wire.LowWater) error {
	ledger, err := t.rr.can.Heir.AckedHistory(run.ctx, readingAt(run, at))
	if err != nil {
		return err
	}
	return t.endFormer(run, ledger)
}

// concludeFormer is conclude for a former generation that was resumed.
func (t *tapRunner) concludeFormer(run *sourceRun, files stream.LedgerReader, err error) error {
	switch {
	case errors.Is(err, stream.ErrReset):
		return t.settle(run, run.acked)
	case err != nil || !run.source.Stats().Done:
		return err
	}
	ledger, err := files.Ledger(run.ctx, run.acked.Position, true)
	if err != nil {
		return err
	}
	return t.endFormer(run, ledger)
}

// endFormer gives the log the last ledger of a former generation. If its partition is still the tap's, the next generation begins.
func (t *tapRunner) endFormer(run *sourceRun, ledger []byte) error {
	if !run.part.former {
		return t.next(run, t.generation(), ledger)
	}
	run.ledger = ledger[:min(len(ledger), consensus.LedgerBytesMax)]
	run.done = true
	return nil
}
