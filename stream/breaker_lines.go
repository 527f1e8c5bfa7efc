package stream

import (
	"bytes"
	"context"
	"errors"
	"time"

	"weir/internal/breaker"
)

// The methods in this file implement breaker.Guard, for handlers that find the bad lines of a block. They acquire Inlet.mu.

// Passed reports a successful call for some lines of a block. ib may be nil.
func (ib *inletBreaker) Passed(block *Record, lines []byte, startedAt time.Time) {
	if ib == nil || len(bytes.TrimSpace(lines)) == 0 {
		return
	}
	ib.inlet.mu.Lock()
	failures := ib.blocks[breakerID(block.ID)]
	failures.inRow, failures.hasPassed = 0, true
	ib.storeBlock(block, failures)
	if ib.cfg.Caches {
		ib.inlet.mu.Unlock()
		return
	}
	ib.succeedAndUnlock(block, lines, startedAt)
}

// Called reports a successful call of a handler that has a cache.
func (ib *inletBreaker) Called(r *Record, startedAt time.Time) {
	if r.Parts != nil || len(bytes.TrimSpace(r.Body)) > 0 {
		ib.inlet.mu.Lock()
		ib.succeedAndUnlock(r, r.Body, startedAt)
	}
}

// blockFailures counts the failed lines of a block, in its current call and in those that were abandoned.
type blockFailures struct {
	lines, earlierLines int
	isProven            bool // the failed lines of the current call need no further evidence
	abandonedAt         time.Time

	inRow        int      // how many lines have failed since the block's last success
	hasPassed    bool     // some lines of the current call have succeeded
	firstLine    []byte   // the first of the lines that inRow counts
	toVerify     [][]byte // the failed lines that verifyLines tries again
	wasRestarted bool     // A block is restarted only once, because some services fail at random.
}

// maxVerifiedLines limits the additional calls that verifyLines makes for one block.
const maxVerifiedLines = 16

// addToSeries records a failed line. An outage fails several lines in a row, or has begun before the first line. Both ends of such
// a series need to be verified, since the outage may be adjacent to bad lines.
func (f *blockFailures) addToSeries(line []byte) {
	if f.inRow++; len(f.toVerify) >= maxVerifiedLines {
		return
	}
	switch line = bytes.Clone(line); {
	case f.inRow > 2:
		f.toVerify[len(f.toVerify)-1] = line
	case !f.hasPassed:
		f.toVerify = append(f.toVerify, line)
	case f.inRow == 1:
		f.firstLine = line
	default:
		f.toVerify = append(f.toVerify, f.firstLine, line)
	}
}

// storeBlock updates the failures of a block. The caller must hold Inlet.mu.
func (ib *inletBreaker) storeBlock(block *Record, failures blockFailures) {
	if ib.blocks == nil || len(ib.blocks) == maxWindowRecords { // The block of a stolen task is never settled here.
		ib.blocks = make(map[breaker.ID]blockFailures)
	}
	ib.blocks[breakerID(block.ID)] = failures
}

// LineFailed reports a line that is about to become a dead letter, and returns an error if the block must be abandoned.
func (ib *inletBreaker) LineFailed(ctx context.Context, block *Record, line []byte, lineErr error) error {
	class, _ := breaker.Classify(lineErr)
	ib.inlet.mu.Lock()
	ib.observeExit(block, class, lineErr)
	failures := ib.blocks[breakerID(block.ID)]
	failures.lines++
	// A success lies between this call and an earlier one, in which as many lines have failed, or the entire block.
	failures.isProven = !ib.canCheck() && (failures.lines <= failures.earlierLines && ib.SucceededSince(failures.abandonedAt) ||
		failures.lines <= breaker.MaxUnprovenFailures && !ib.IsOpen() && ib.IsSuspect(breakerID(block.ID), class))
	// Without checks, the bad lines of a block could not be told from an outage.
	isExempt := ib.isExempt(block, class) || ib.cfg.NoChecks && (class <= breaker.Rejected || ib.IsSuspect(breakerID(block.ID), class))
	mayRestart := !isExempt && class != breaker.Final && !ib.cfg.NoChecks && !failures.wasRestarted
	checksNextLines := mayRestart && breaker.HasExited(lineErr) && failures.lines == 1 && !failures.hasPassed && !ib.canCheck()
	if mayRestart && !ib.keepsStateFor(block) {
		failures.addToSeries(line)
	}
	ib.storeBlock(block, failures)
	// The failure of an entire block explains only one line. Further ones count towards the limit on unproven failures.
	isExplained := failures.isProven && failures.lines <= max(failures.earlierLines, 1)
	needsEvidence := !isExempt && !isExplained && ib.FailLine(class, time.Now()) && !failures.isProven
	ib.inlet.mu.Unlock()
	if checksNextLines {
		return ib.checkNextLines(ctx, block, lineErr)
	}
	if !needsEvidence {
		return nil
	}
	return ib.requireEvidence(ctx, block, lineErr, false)
}

// Confirm returns an error unless the lines that have failed may become dead letters.
func (ib *inletBreaker) Confirm(ctx context.Context, block *Record, lineErr error, lastLineFailed bool) error {
	if err := ib.requireEvidence(ctx, block, lineErr, lastLineFailed); err != nil {
		return err
	}
	return ib.verifyLines(ctx, block, lineErr)
}

// verifyLines tries some failed lines again, because a success after them may only mean that an outage has ended. If one
// succeeds, it returns an error that has the block retried.
func (ib *inletBreaker) verifyLines(ctx context.Context, block *Record, lineErr error) error {
	var c check
	ib.inlet.mu.Lock()
	if failures := ib.blocks[breakerID(block.ID)]; ib.HasSucceeded() {
		for _, line := range failures.toVerify {
			c.calls = append(c.calls, copyForCheck(block, line))
		}
		failures.toVerify, failures.inRow = nil, 0
		ib.storeBlock(block, failures)
	}
	ib.inlet.mu.Unlock()
	if !ib.runCheck(ctx, c) {
		return nil
	}
	return ib.restartBlock(block, lineErr)
}

// checkNextLines replaces verifyLines if a program with state has exited on the first line of a block, and has no earlier
// success to repeat. Once a later line had changed its state, the first could not be tried again. The next lines are
// therefore sent as checks, and the block starts over when one succeeds.
func (ib *inletBreaker) checkNextLines(ctx context.Context, block *Record, lineErr error) error {
	var c check
	_, rest, _ := bytes.Cut(block.Body, newline)
	for line := range bytes.SplitSeq(rest, newline) {
		if len(c.calls) < breaker.MaxIsolatedFailures && len(bytes.TrimSpace(line)) > 0 {
			c.calls = append(c.calls, copyForCheck(block, line))
		}
	}
	switch {
	case ib.runCheck(ctx, c):
		return ib.restartBlock(block, lineErr)
	case len(c.calls) < breaker.MaxIsolatedFailures: // A small input of bad lines should end as dead letters.
		return ib.requireEvidence(ctx, block, lineErr, false)
	}
	return widespreadError(lineErr)
}

// restartBlock returns the error that has a block retried without using an attempt, because an outage may just have ended.
func (ib *inletBreaker) restartBlock(block *Record, lineErr error) error {
	ib.inlet.mu.Lock()
	defer ib.inlet.mu.Unlock()
	failures := ib.blocks[breakerID(block.ID)]
	failures.wasRestarted = true
	ib.storeBlock(block, failures)
	return breaker.Mark(Retry(breaker.SkipDelay, errors.New(lineErr.Error())), breaker.Held)
}

// requireEvidence returns an error if the failed lines need evidence that the service works, and no check provides it.
func (ib *inletBreaker) requireEvidence(ctx context.Context, block *Record, lineErr error, lastLineFailed bool) error {
	in := ib.inlet
	in.mu.Lock()
	defer in.mu.Unlock()
	isLacking := func() bool {
		isUnproven := !ib.cfg.NoChecks && (ib.HasSucceeded() || ib.ResumesOutage()) && !ib.MayBlameLines(1)
		return !ib.blocks[breakerID(block.ID)].isProven && ib.LinesNeedEvidence(lastLineFailed && (ib.canCheck() || isUnproven))
	}
	// A block with a key waits for the other calls, since its check may have the key of one. The waiting blocks share the check.
	ib.awaiting++
	defer func() { ib.awaiting-- }()
	for deadline := time.Now().Add(maxEvidenceWait); isLacking(); ib.pauseUnlocked(ctx) {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if ib.IsOpen() { // An open breaker makes its checks after the probes.
			return widespreadError(lineErr)
		}
		if ib.checking || block.KeySlot != 0 && in.pool.loops-in.pool.idle > ib.awaiting && time.Now().Before(deadline) {
			continue
		}
		c := ib.planCheck(block)
		ib.checking = true
		in.mu.Unlock()
		passed := ib.runCheck(ctx, c)
		in.mu.Lock()
		if ib.endCheck(); passed {
			return nil
		}
		return widespreadError(lineErr)
	}
	return nil
}

func widespreadError(lineErr error) error {
	return breaker.Mark(Retry(0, errors.New(lineErr.Error())), breaker.Widespread)
}

// SuspectsOutage reports whether the breaker is open.
func (ib *inletBreaker) SuspectsOutage() bool {
	ib.inlet.mu.Lock()
	defer ib.inlet.mu.Unlock()
	return ib.takesOnlyProbes()
}
