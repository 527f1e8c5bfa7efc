package stream

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"time"

	"weir/internal/base/wait"
	"weir/internal/breaker"
	"weir/internal/responsecache"
	"weir/internal/urltemplate"
	"weir/stream/wire"
)

// At the end of the input, or within a block, no other record may be left to show that the service works. The inlet then
// makes a check: it repeats the latest call that succeeded, and discards the outputs. Being the latest, that call overtakes
// no record with the same key. If no call has succeeded yet, a check tries a few single lines of the failing block.

const (
	// maxCheckBytes limits the call that an inlet retains for a check.
	maxCheckBytes = RecordBytesMax
	// sampledLines is how many lines of a block a check tries at random, in addition to the last one.
	sampledLines = 2
	// maxEvidenceWait is how long a record waits for other calls to make a check unnecessary. They may never finish, if a merge
	// downstream is waiting for this record. evidencePollInterval is how often it looks.
	maxEvidenceWait      = 30 * time.Second
	evidencePollInterval = 20 * time.Millisecond
)

// rememberGoodCall retains the last of the given lines of r for a check. The caller must hold Inlet.mu.
func (ib *inletBreaker) rememberGoodCall(r *Record, lines []byte) {
	if ib.cfg.NoChecks {
		return
	}
	if !r.IsFile() {
		lines = bytes.TrimRight(lines, " \t\r\n")
		if i := bytes.LastIndexByte(lines, '\n'); i >= 0 && !urltemplate.IsMultilineDocument(lines) {
			lines = lines[i+1:]
		}
	}
	good := &ib.lastGood
	if len(lines) > maxCheckBytes || r.isFileRef() {
		*good = Record{}
		return
	}
	out := Out{Body: append(good.Body[:0], lines...), Key: append(good.Key[:0], r.Key...), Header: maps.Clone(r.Header)}
	*good = Record{ID: r.ID, From: r.From, Attempt: r.Attempt, KeySlot: r.KeySlot, Out: out}
	for i := range r.Parts {
		good.Parts = append(good.Parts, copyForCheck(&r.Parts[i], r.Parts[i].Body))
	}
}

// copyForCheck returns a copy of r with the given body. The copy shares only Parts with r.
func copyForCheck(r *Record, body []byte) Record {
	out := Out{Body: bytes.Clone(body), Key: append([]byte(nil), r.Key...), Header: maps.Clone(r.Header)}
	return Record{ID: r.ID, From: r.From, Attempt: r.Attempt, KeySlot: r.KeySlot, Parts: r.Parts, Repeated: true, Out: out}
}

// canCheck reports whether there is a successful call to repeat. The caller must hold Inlet.mu.
func (ib *inletBreaker) canCheck() bool {
	return (len(ib.lastGood.Body) > 0 || ib.lastGood.Parts != nil) && (!ib.keepsStateFor(&ib.lastGood) || ib.exitedKeySlot != 0)
}

// keepsStateFor reports whether a second call for r would change the state of a running program.
func (ib *inletBreaker) keepsStateFor(r *Record) bool { return ib.cfg.KeepsState && r.KeySlot != 0 }

// observeExit records whether the failure of r has ended a process. The caller must hold Inlet.mu.
func (ib *inletBreaker) observeExit(r *Record, class breaker.Class, err error) {
	if breaker.HasExited(err) {
		ib.exitedKeySlot = r.KeySlot
	} else if class == breaker.Failed {
		ib.exitedKeySlot = 0
	}
}

// awaitEvidence delays the last call for a failed record until another call has succeeded, and makes a check if no other
// is to be expected. It reports false if the record must go back without a call. It acquires Inlet.mu. ib may be nil.
func (ib *inletBreaker) awaitEvidence(ctx context.Context, b *Batch) bool {
	r := &b.Records[0]
	if ib == nil || b.Len() > 1 { // A retry has a batch of its own.
		return true
	}
	in := ib.inlet
	in.mu.Lock()
	defer in.mu.Unlock()
	// The bisection of a block finds its own evidence, but a program with state cannot have its failed lines tried again.
	isBisected := r.lineCount() > 1 && !ib.keepsStateFor(r)
	isLacking := func() bool {
		return ib.canCheck() && !ib.isBypassed() && ib.LacksEvidence(breakerID(r.ID), r.Attempt >= in.cfg.Attempts, isBisected)
	}
	if !isLacking() {
		return true
	}
	ib.awaiting++
	defer func() { ib.awaiting-- }()
	for deadline := time.Now().Add(maxEvidenceWait); ctx.Err() == nil && isLacking(); {
		_, hasQueued := in.queuedSince()
		expectsCall := in.pool.busyRecords > ib.awaiting || hasQueued && in.pool.hasSpareLoop() && in.pool.busyRecords < in.cfg.Capacity
		if in.haltHoldsQueue() || ib.ExpectsSkipped(time.Now()) { // One later check can serve the skipped records too.
			return false
		}
		if !ib.checking && (!expectsCall || time.Now().After(deadline)) {
			if ib.startCheck(ctx, r); !ib.checking { // Another call may have the same key.
				return false
			}
		}
		ib.pauseUnlocked(ctx)
	}
	return !ib.IsOpen() && !in.halt.isActive()
}

// pauseUnlocked releases Inlet.mu for evidencePollInterval, or until ctx is done.
func (ib *inletBreaker) pauseUnlocked(ctx context.Context) {
	ib.inlet.mu.Unlock()
	_ = wait.Sleep(ctx, evidencePollInterval)
	ib.inlet.mu.Lock()
}

// A check is a list of calls, of which one must succeed.
type check struct {
	calls     []Record
	knownGood bool // The only call has succeeded before, so its failure establishes an outage.
}

// planCheck returns the check for a record that has failed. It has no calls if no check is possible. The caller must hold
// Inlet.mu.
func (ib *inletBreaker) planCheck(failed *Record) (c check) {
	add := func(r *Record, body []byte) { c.calls = append(c.calls, copyForCheck(r, body)) }
	switch good := &ib.lastGood; {
	case ib.cfg.NoChecks:
	case ib.canCheck():
		if c.knownGood = true; good.KeySlot == 0 || ib.inlet.pool.busyRecords <= max(ib.awaiting, 1) { // Another call may have the same key.
			add(good, good.Body)
			c.calls[0].KeySlot = cmp.Or(ib.exitedKeySlot, good.KeySlot)
		}
	case failed.lineCount() > 1 && failed.KeySlot == 0:
		lines := bytes.Split(failed.Body, newline)
		for i, n := len(lines)-1, 0; n <= sampledLines; i, n = rand.IntN(len(lines)), n+1 {
			if len(bytes.TrimSpace(lines[i])) > 0 {
				add(failed, lines[i])
			}
		}
	}
	return c
}

// startCheck starts a check for a record that has failed. The caller must hold Inlet.mu.
func (ib *inletBreaker) startCheck(ctx context.Context, failed *Record) {
	c := ib.planCheck(failed)
	if len(c.calls) == 0 {
		return
	}
	ib.checking = true
	ib.inlet.wg.Go(func() { // exits when the handler returns
		ib.runCheck(ctx, c)
		ib.inlet.mu.Lock()
		defer ib.inlet.mu.Unlock()
		ib.endCheck()
	})
}

// endCheck allows the next check or probe. The caller must hold Inlet.mu.
func (ib *inletBreaker) endCheck() {
	ib.checking = false
	ib.wakeDispatcher()
}

// runCheck makes the calls of a check until one succeeds, and reports the result to the breaker. It acquires Inlet.mu.
func (ib *inletBreaker) runCheck(ctx context.Context, c check) (passed bool) {
	in := ib.inlet
	for i := range c.calls {
		if Pace(ctx, 1) != nil {
			return false
		}
		startedAt := time.Now()
		err := in.callAndDiscard(ctx, c.calls[i])
		in.mu.Lock()
		// A service that rejects the call as a duplicate works too. Status 409 is Held, and exit code 65 is Final.
		if class, _ := breaker.Classify(err); err == nil || c.knownGood && (class == breaker.Held || class == breaker.Final && IsPoison(err)) {
			if c.knownGood && !ib.AcceptsCheck(time.Now()) {
				in.mu.Unlock()
				return false
			}
			ib.PassCheck()
			ib.succeedAndUnlock(&c.calls[i], c.calls[i].Body, startedAt)
			return true
		}
		if errors.Is(err, breaker.ErrHoldsState) {
			ib.exitedKeySlot = 0
		} else if c.knownGood && ctx.Err() == nil && !errors.Is(err, errHalted) {
			ib.FailCheck(time.Now())
			if c.calls[i].KeySlot != 0 {
				in.health.recordFailedCheck()
			}
		}
		in.mu.Unlock()
	}
	return false
}

// callAndDiscard calls the handler for one record, discards its outputs, and counts the call as repeated.
func (in *Inlet) callAndDiscard(ctx context.Context, r Record) error {
	if in.cfg.Deadline > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, in.cfg.Deadline)
		defer cancel()
	}
	tracker := &ackTracker{slab: &trackerSlab{owner: new(Receiver)}} // a dummy, because nothing is acked
	b := in.newStandaloneBatch([]wire.Record{{Body: r.Body}}, []*ackTracker{tracker}, true)
	b.captureOnly, b.call.probe = true, true
	defer b.closeEmitters(nil)
	r.ID.Sum, r.Calls = b.Records[0].ID.Sum, new(responsecache.Attempt)
	r.Calls.Reset(&in.repeats, false)
	defer r.Calls.Discard()
	b.Records[0] = r
	if err := b.callHandler(breaker.WithCheck(ctx)); err != nil {
		return err
	}
	_, err := b.capturedOutputs(true)
	return err
}
