package runner

import (
	"bytes"
	"slices"
	"time"

	"weir/consensus"
	"weir/stream"
	"weir/stream/wire"
)

// A partition that was read to its end may get more input. A stream.RereadTap reads that as a new generation, beyond the ledger of the
// earlier ones. A whole role goes on in its generation when a tap before it has begun another.

// watchEvery is how often a watched partition is asked for more input.
const watchEvery = 250 * time.Millisecond

// oldRules is why a tap does not read what is new, for status.
const oldRules = "it reads new input when all nodes run this release"

// input describes the files of a partition; zero: the tap has none.
func (t *tapRunner) input(part *partition) stream.Input {
	if t.rr.can.Rereads == nil {
		return stream.Input{}
	}
	return t.rr.can.Rereads.Input(part.here)
}

// reviewLocked takes back what this node knows of a partition where the State says otherwise.
func (t *tapRunner) reviewLocked(s *consensus.State, p consensus.Pipeline, part *partition, c consensus.Claim, known bool) {
	if t.rr.can.ReadsOnce {
		return
	}
	part.counts.review(c)
	if t.rr.finishedBefore == nil && current(s, t.rr.Self) {
		t.rr.finishedBefore = new(hasFinished(p, t.rr.key.Role))
	}
	if s.Began != part.began { // the log may have gone back
		part.began, part.done = s.Began, false
		role, _ := p.Role(t.rr.key.Role) // jobs are in the log, so what it has forgotten of them is never read again
		part.forgotten = role.Jobs == nil && part.last.Number > 0 && (!known || c.Number <= part.last.Number && c.Gen != part.last.Gen)
		if part.forgotten && part.run != nil {
			part.run.cancel(errRenewed)
		}
	}
	if known && !c.Done && current(s, t.rr.Self) {
		part.looked = true // the reading that is under way finds what is there
	}
	if part.endIsLost(c, t.rr.Self) {
		part.done = false
	}
	if part.done && (t.rr.more(part.name) || t.rr.state != nil && part.upstream != upstream(p, t.rr.key.Role) || t.rr.can.Rereads != nil && c.Gen != part.doneGen) {
		part.done = false
	}
}

// upstream returns a number that changes when a tap before a role begins a generation.
func upstream(p consensus.Pipeline, role string) (sum uint64) {
	before := p.Upstream(role)
	for _, claims := range [2][]consensus.Claim{p.Claims, p.Retired.Claims} {
		for _, c := range claims {
			if slices.Contains(before, c.Role) {
				sum += c.Gen
			}
		}
	}
	return sum
}

// lookAgain begins another generation of a finished partition, if it has input that was not read.
func (t *tapRunner) lookAgain(run *sourceRun) (err error) {
	c, ledger := run.claim, run.claim.Ledger
	if len(ledger) == 0 && c.Next > 0 { // a release without ledgers has read it
		if ledger, err = t.rr.can.Rereads.Ledger(run.ctx, run.part.here, nil, c.Position); err != nil {
			return err
		}
	}
	if ledger, err = t.succeed(run, ledger); err != nil {
		return err
	}
	err = t.finish(run, ledger, true)
	if run.done && !t.rr.can.Shared && t.input(run.part).Files == 0 {
		t.rr.Log.Warn("the input of an earlier run is gone, and there is no other", "role", t.rr.key.Role, "input", run.part.here)
	}
	return err
}

// finish ends a generation of which all is acked. If look is set, it begins the next one where there is more to read, or may be.
func (t *tapRunner) finish(run *sourceRun, ledger []byte, look bool) (err error) {
	ledger = ledger[:min(len(ledger), consensus.LedgerBytesMax)]
	if !bytes.Equal(ledger, run.claim.Ledger) && t.rr.Consensus.State().KeepsLedgers() {
		run.ledger = ledger
	}
	more := t.input(run.part).Watched
	if look && !more {
		more, err = t.rr.can.Rereads.Unread(run.ctx, run.part.here, ledger)
	}
	if err != nil || !more {
		run.done = err == nil
		return err
	}
	if err := t.awaitLedgers(run); err != nil {
		return err
	}
	t.rr.Hooks.Sometimes("a finished partition has more input")
	return t.next(run, t.generation(), ledger)
}

// awaitLedgers waits until the log keeps ledgers.
func (t *tapRunner) awaitLedgers(run *sourceRun) error {
	for !t.rr.Consensus.State().KeepsLedgers() {
		t.hold(oldRules)
		err := t.pause(run.ctx, retryMin)
		if t.hold(""); err != nil {
			return err
		}
	}
	return nil
}

// tapFor returns the tap that reads a claim's generation. Of a watched partition it waits until there is something to read.
func (t *tapRunner) tapFor(run *sourceRun, begun bool) (stream.Tap, error) {
	watched := t.input(run.part).Watched
	if !watched && (t.rr.can.Rereads == nil || !t.rr.Consensus.State().KeepsLedgers()) {
		return t.rr.cfg.Tap, nil
	}
	err := t.awaitLedgers(run)
	for unread := begun || !watched; err == nil && !unread; {
		if unread, err = t.rr.can.Rereads.Unread(run.ctx, run.part.here, run.claim.Ledger); err == nil && !unread {
			err = t.pause(run.ctx, watchEvery)
		}
	}
	if err == nil && !begun {
		err = t.inherit(run)
	}
	return t.rr.can.Rereads.Beyond(run.claim.Ledger), err
}

// inherit replaces a generation that has read nothing yet, if other partitions have read input that belongs to its partition now. It then
// returns errRenewed.
func (t *tapRunner) inherit(run *sourceRun) error {
	if t.rr.can.Inherit == nil || !t.rr.can.Shared {
		return nil
	}
	p, _ := t.rr.Consensus.State().Pipeline(t.rr.key.Pipeline)
	ledgers := make(map[string][]byte)
	for _, c := range p.Claims {
		if c.Role == t.rr.key.Role && len(c.Ledger) > 0 {
			ledgers[c.Partition] = c.Ledger
		}
	}
	if ledger := t.rr.can.Inherit(run.part.here, ledgers); ledger != nil {
		return t.next(run, t.generation(), ledger)
	}
	return nil
}

// conclude notes what a source has read that has ended with err. resumed says that another reader began its generation, so that files
// may have come since.
func (t *tapRunner) conclude(run *sourceRun, files stream.LedgerReader, resumed bool, err error) error {
	done := err == nil && run.source.Stats().Done
	if files == nil || run.ctx.Err() != nil {
		if done && resumed && t.rr.can.Rereads != nil {
			run.claim.Next, run.claim.Position = run.acked.Next, run.acked.Position
			return t.lookAgain(run)
		}
		run.done = done && files == nil
		return err
	}
	ledger, failed := files.Ledger(run.ctx, run.acked.Position, done)
	switch {
	case failed != nil && err == nil:
		return failed
	case done:
		return t.finish(run, ledger, resumed)
	case run.acked.Next > 0:
		run.ledger = ledger[:min(len(ledger), consensus.LedgerBytesMax)]
	}
	return err
}

// restore gives a log that went back the generation that this node read last. Else all since the log's generation would come twice.
func (t *tapRunner) restore(run *sourceRun, last consensus.Claim) error {
	t.rr.Hooks.Sometimes("the log has forgotten a generation")
	return t.next(run, last.Gen, last.Ledger)
}

// newest returns the highest of the low waters that are of a claim's generation.
func newest(c consensus.Claim, ms ...wire.LowWater) wire.LowWater {
	best := wire.LowWater{Gen: c.Gen, Next: c.Next, Position: c.Position}
	for _, m := range ms {
		if m.Gen == c.Gen && m.Next > best.Next && len(m.Position) > 0 {
			best = m
		}
	}
	return best
}
