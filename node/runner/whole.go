package runner

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"weir/consensus"
	"weir/stream/wire"
)

const (
	// inputEvery is the least pause after a question to one other node whether the input of a whole role has ended, and inputEveryMax the
	// longest after all were asked. In between a role asks for some hundredths of its time, since it may have no end.
	inputEvery    = 20 * time.Millisecond
	inputEveryMax = time.Second
	// inputEveryHere is that pause for the role's own node, which answers in microseconds.
	inputEveryHere = 4 * time.Millisecond
	// upstreamWaitPerRole is the longest further pause while the log shows unfinished input, for each role of the pipeline.
	upstreamWaitPerRole = 5 * time.Millisecond
)

// attend waits until the sink of a whole role has begun. From then on it tells the tap how far the log is, and when the input has ended.
func (t *tapRunner) attend(run *sourceRun) error {
	select {
	case <-t.rr.begun:
	case <-t.rr.reading.Done():
		return context.Cause(t.rr.reading)
	case <-run.ctx.Done():
		return context.Cause(run.ctx)
	}
	noted, err := t.resume(run)
	if err != nil || t.rr.owesGeneration(run.part.name) {
		return err
	}
	tap := t.rr.state.Tap(run.part.name)
	if tap, ok := tap.(emptySkipper); ok && t.rr.followsRun() {
		tap.SkipEmpty()
	}
	kept := run.part.lowWater.Next
	t.group.Go(func() { // ended by run.ctx
		for began, ended := time.Now(), false; ; {
			if noted && !ended { // so that it cannot overtake the checkpoint of this end
				t.undo(run)
			}
			end := tap.Ending()
			if ended = t.inputEnded(run); ended {
				end()
			}
			others := max(len(t.rr.Consensus.State().Roster)-1, 0)
			pause := max(inputEveryHere+inputEvery*time.Duration(others), time.Since(began)/50)
			if t.pause(run.ctx, min(pause, inputEveryMax)) != nil || t.awaitUpstream(run.ctx) != nil {
				return
			}
			x := t.rr.checkpoints.logged(t.rr.key, run.claim)
			if x.Next > kept && t.note(run, wire.LowWater{Gen: x.Gen, Next: x.Next, Position: x.Position}) == nil {
				kept = x.Next
				tap.Forget(x.Position)
			}
		}
	})
	return nil
}

// emptySkipper is the tap of a role that would give a result even of no input.
type emptySkipper interface{ SkipEmpty() }

// followsRun reports whether an earlier run of the schedule has finished. The role may have lost its state since, by a restore.
func (rr *roleRun) followsRun() bool {
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	return slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return c.Delivered })
}

// awaitUpstream waits while the log has unfinished partitions upstream, so that hundreds of whole roles leave CPU for the records.
// The wait has a limit, since only a survey finds a partition that its tap has abandoned.
func (t *tapRunner) awaitUpstream(ctx context.Context) error {
	rr := t.rr
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	before := p.Upstream(rr.key.Role)
	limit := time.After(time.Duration(len(p.Roles)) * upstreamWaitPerRole)
	for _, c := range p.Claims {
		for _, waits := slices.BinarySearch(before, c.Role); waits; {
			changed := rr.Consensus.Changed()
			now, _ := rr.Consensus.State().Pipeline(p.Name)
			if claim, known := now.Claim(c.Role, c.Partition); !known || claim.Done {
				break
			}
			select {
			case <-changed:
			case <-limit:
				return nil
			case <-rr.reading.Done():
				return context.Cause(rr.reading)
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	return nil
}

// inputEnded reports whether a whole role has all input of the generations that the taps before it have now.
func (t *tapRunner) inputEnded(run *sourceRun) bool {
	rr, s := t.rr, t.rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	rr.mu.Lock()
	run.part.upstream = upstream(p, rr.key.Role)
	rr.mu.Unlock()
	return rr.InputEnded(run.ctx, rr.key.Pipeline, rr.key.Role)
}

// pause waits, unless the reading ends.
func (t *tapRunner) pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-t.rr.reading.Done():
		return context.Cause(t.rr.reading)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// A whole role removes the results that are acked, so it cannot read on from an older position. The log may go back to one, by a recovery.
// So the role notes its low water beside its files before it removes any, and reads on from the higher of the two.

// noteFixed is the bytes of a note before its position: State.Began, the generation and the next record, 8 each.
const noteFixed = 3 * 8

// note keeps a low water beside the files of a whole role.
func (t *tapRunner) note(run *sourceRun, m wire.LowWater) error {
	began := t.rr.Consensus.State().Began
	if t.rr.movable() { // It is about to restart if that is another.
		began = t.rr.began
	}
	return t.noteAsOf(began, run, m)
}

func (t *tapRunner) noteAsOf(began uint64, run *sourceRun, m wire.LowWater) error {
	b, _ := binary.Append(nil, binary.BigEndian, []uint64{began, m.Gen, m.Next}) // their size is fixed
	return t.rr.state.Tap(run.part.name).Note(append(b, m.Position...))
}

// noted returns the low water that note has kept, and State.Began of that time; zero: there is none.
func (rr *roleRun) noted(partition string) (m wire.LowWater, began uint64) {
	b := rr.state.Tap(partition).Noted()
	if len(b) < noteFixed {
		return m, 0
	}
	m = wire.LowWater{Gen: binary.BigEndian.Uint64(b[8:]), Next: binary.BigEndian.Uint64(b[16:]), Position: b[noteFixed:]}
	return m, binary.BigEndian.Uint64(b)
}

// resume has a whole role go on from its note, where that is ahead of the log. It reports whether the files have the newest low water.
func (t *tapRunner) resume(run *sourceRun) (noted bool, err error) {
	m, began := t.rr.noted(run.part.name)
	if m.Next > 0 && m.Gen != run.claim.Gen && began < t.rr.Consensus.State().Began {
		return false, t.restore(run, consensus.Claim{Gen: m.Gen})
	}
	run.part.lowWater = newest(run.claim, run.part.lowWater, m)
	return !run.alone && !t.rr.owesGeneration(run.part.name) && t.note(run, run.part.lowWater) == nil, nil
}

// undo takes back in the log that a whole role is done, if it has got more. That empties the claim, so the files must have its position.
func (t *tapRunner) undo(run *sourceRun) {
	rr := t.rr
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	if c, _ := p.Claim(run.claim.Role, run.claim.Partition); c.Done && rr.gotMore(run.part.name) {
		_ = rr.Consensus.Propose(run.ctx, consensus.Reset(p.Name, run.claim, run.claim.Gen)) // the caller tries again
	}
}

// gotMore is more, without the results that a role with one end only passes over after a restart. If these made it unfinished, a tap
// that starts later would refuse a replaced input (hasFinished).
func (rr *roleRun) gotMore(partition string) bool {
	tap := rr.state.Tap(partition)
	open, cut := tap.Holds()
	return open || cut && tap.Periodic()
}
