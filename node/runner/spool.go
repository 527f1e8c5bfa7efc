package runner

import (
	"encoding/binary"

	"weir/consensus"
	"weir/stream"
	"weir/stream/wire"
)

// A whole role removes the results that are acked, so it cannot read on from an older position. The log may go back to one, by a recovery.
// So the role notes its low water beside its files before it removes any, and reads on from the higher of the two.

// noteFixed is the bytes of a note before its position: State.Began, the generation and the next record, 8 each.
const noteFixed = 3 * 8

// note keeps a low water beside the files of a whole role.
func (t *tapRunner) note(m wire.LowWater) error {
	tap, ok := t.rr.cfg.Tap.(stream.SpoolTap)
	if !ok {
		return nil
	}
	b, _ := binary.Append(nil, binary.BigEndian, []uint64{t.rr.Consensus.State().Began, m.Gen, m.Next}) // their size is fixed
	return tap.Note(append(b, m.Position...))
}

// noted returns the low water that note has kept, and State.Began of that time; zero: there is none.
func (t *tapRunner) noted() (m wire.LowWater, began uint64) {
	tap, ok := t.rr.cfg.Tap.(stream.SpoolTap)
	if !ok {
		return m, 0
	}
	b := tap.Noted()
	if len(b) < noteFixed {
		return m, 0
	}
	m = wire.LowWater{Gen: binary.BigEndian.Uint64(b[8:]), Next: binary.BigEndian.Uint64(b[16:]), Position: b[noteFixed:]}
	return m, binary.BigEndian.Uint64(b)
}

// resume has a whole role go on from its note, where that is ahead of the log. It reports whether the files have the newest low water.
func (t *tapRunner) resume(run *sourceRun) (noted bool, err error) {
	m, began := t.noted()
	if m.Next > 0 && m.Gen != run.claim.Gen && began < t.rr.Consensus.State().Began {
		return false, t.restore(run, consensus.Claim{Gen: m.Gen})
	}
	run.part.lowWater = newest(run.claim, run.part.lowWater, m)
	return !run.alone && t.note(run.part.lowWater) == nil, nil
}

// undo takes back in the log that a whole role is done, if it has got more. That empties the claim, so the files must have its position.
func (t *tapRunner) undo(run *sourceRun) {
	rr := t.rr
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	if c, _ := p.Claim(run.claim.Role, run.claim.Partition); c.Done && rr.more() {
		_ = rr.Consensus.Propose(run.ctx, consensus.Reset(p.Name, run.claim, run.claim.Gen)) // the caller tries again
	}
}

// late returns a channel that receives when a whole role has got records after its end; nil: the tap is of none.
func (t *tapRunner) late() <-chan struct{} {
	if tap, ok := t.rr.cfg.Tap.(stream.SpoolTap); ok {
		return tap.Late()
	}
	return nil
}
