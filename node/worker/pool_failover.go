package worker

// This file decides what happens to the records that a process of a pool has failed. A record uses an attempt only if
// it may be the cause:
//
//   - A record that the process has not read is retried without using an attempt.
//   - If the process is suspect, and another one works, the record moves there. Only the result there counts. A process
//     is suspect if its slot has never succeeded, or has failed several records in a row.
//   - A record with a key cannot move by itself, because a process may keep state for the key. It is retried in its slot.
//     If that keeps failing, the slot is retired, and all its keys move to one working process for good.

import (
	"bytes"
	"context"
	"errors"
	"time"

	"weir/internal/failure/breaker"
	"weir/stream"
)

// maxKeyFailures is how many processes of a slot in a row may be blamed for keyed records before the slot is retired.
const maxKeyFailures = 3

// failedTask is a task that its process has not completed.
type failedTask struct {
	task
	firstUnread int   // index of the first record of which the process has read nothing
	err         error // for the records before firstUnread
	unreadErr   error // for the others
}

func (f *failedTask) wasRead() bool { return f.firstUnread > f.next }

// nackRecords fails each record with its error, and completes the task.
func (f *failedTask) nackRecords() {
	for i := f.next; i < f.end; i++ {
		if i < f.firstUnread {
			f.results.Nack(i, f.err)
		} else {
			f.results.Nack(i, f.unreadErr)
		}
	}
	f.done.Done()
}

// findFirstUnread returns the index of the first record of t that lies beyond the first bytesRead bytes of its
// process's input, or t.end. A batch is read together or not at all, and a task in mode frame has only one record.
func (pool *processPool) findFirstUnread(t *task, bytesRead int64) int {
	index := t.next
	for offset := t.stdinOffset; index < t.end && offset < bytesRead; index++ {
		if !pool.batched {
			offset += int64(len(t.records[index].Body)) + 1
		}
	}
	return index
}

// failInFlight settles the unanswered tasks of a process that has exited with err. The exit counts as progress, so that
// the next process starts without a backoff, if the records are the likely cause: if they have failed before, if the
// program says so, or if it takes lines in batches (pool.batched), which are bisected after a failure.
func (p *pooledProcess) failInFlight(ctx context.Context, err error) {
	p.mu.Lock()
	unanswered := p.inFlight
	p.inFlight = nil
	p.slot.load.records.Store(0)
	if line, ok := p.protocol.(*lineProtocol); ok && len(unanswered) > 0 {
		line.countUnfinishedTask(&unanswered[0]) // adds the lines that the process had started to the role's call statistics
	}
	p.mu.Unlock()
	if len(unanswered) > 0 && p.hasCarriedOut(&unanswered[0], err) {
		p.pool.markCarriedOut(unanswered[0].record())
	}
	if _, isConfigErr := errors.AsType[*stream.ConfigError](err); isConfigErr || ctx.Err() != nil || len(unanswered) == 0 {
		for _, t := range unanswered {
			t.nack(err)
		}
		return
	}
	failed, recordsRead := make([]failedTask, len(unanswered)), 0
	for i, t := range unanswered {
		failed[i] = failedTask{task: t, firstUnread: p.pool.findFirstUnread(&t, p.cmd.stdinBytesRead)}
		recordsRead += failed[i].firstUnread - t.next
	}
	readErr, unreadErr := err, stream.Retry(0, err) // 0 lets the sender choose the delay
	oldest := failed[0].record()
	if exit, ok := errors.AsType[*ExitError](err); ok && exit.Code == exitDataErr && recordsRead == 1 && isBlamableAlone(oldest) {
		readErr = stream.Poison(err)
	}
	if recordsRead > 0 {
		p.mu.Lock()
		p.madeProgress = p.madeProgress || oldest.Attempt > 1 || p.pool.batched || stream.IsPoison(readErr)
		p.mu.Unlock()
		if p.pool.lineMode && failed[0].hasOutput {
			p.slot.recordSuccess()
		}
		p.recordOutcome(oldest, readErr)
	} else if !p.hasSucceeded.Load() {
		p.slot.recordUnavailable()
	}
	// In a long stretch of bad records, each process would get no further than the first, and the others would wait ever
	// longer for their retry. Doubt has them sent alone instead. It uses an attempt, but never the last one.
	if _, hasStreak := p.slot.history(); hasStreak && recordsRead > 0 && stream.ExitCode(err) == 0 {
		unreadErr = stream.Doubt(0, err)
	}
	if recordsRead > 0 { // Otherwise the program is unavailable.
		unreadErr = breaker.Mark(unreadErr, breaker.Neutral)
	}
	for _, f := range failed {
		f.err, f.unreadErr = readErr, unreadErr
		p.pool.isolateRetries(&f.task)
		if recordsRead > 1 && p.pool.isLastRetry(f.record()) && stream.ExitCode(readErr) == 0 {
			f.err = breaker.Mark(stream.Doubt(0, readErr), breaker.Neutral) // Another record may be the cause.
		}
		p.settleFailure(ctx, f)
	}
}

// isLastRetry reports whether r is on the last of several attempts, in a pool where retries may share a process.
func (pool *processPool) isLastRetry(r *stream.Record) bool {
	return pool.dispatchesFrames() && pool.attempts > 1 && r.Attempt >= pool.attempts
}

// hasCarriedOut reports whether a process that has ended with err has read the first record of t, and has then exited with
// code 0 or printed a response that weir could not use.
func (p *pooledProcess) hasCarriedOut(t *task, err error) bool {
	hasResponded := p.pool.lineMode && t.hasOutput || errors.Is(err, errBadFrame) || errors.Is(err, errOutputTooLarge)
	return t.stdinOffset < p.cmd.stdinBytesRead && (hasResponded || p.pool.exitedOK(p.cmd.ProcessState))
}

// isBlamableAlone reports whether exit code 65 (bad data) can be attributed to r, the only unanswered record that the
// process has read. A block on its first attempt does not qualify: it is retried first, and then sent line by line.
func isBlamableAlone(r *stream.Record) bool {
	return r.Attempt > 1 || !bytes.Contains(r.Body, newline) || r.IsDocument()
}

// settleFailure nacks the records of a failed task, or moves them to another process. It does not block.
func (p *pooledProcess) settleFailure(ctx context.Context, f failedTask) {
	if !p.canSpareRecords(&f) {
		f.nackRecords()
		return
	}
	p.wasBlamed.Store(true)
	if !f.hasKey() {
		p.pool.failOver(ctx, p.slot, f)
		return
	}
	if !p.wasBlamedForKey.Swap(true) {
		p.slot.keyFailures.Add(1)
	}
	p.failsEverything.Store(true) // the process has no state to lose
	if f.wasRead() {
		f.unreadErr = stream.Retry(0, f.err)
	}
	f.nack(f.unreadErr)
}

// screen returns the error with which the role will reject a response to the record at index of t, or nil. If the
// process is to blame for that, withheld is not nil. The caller must then settle withheld instead of emitting the response.
func (p *pooledProcess) screen(ctx context.Context, t task, index int, response []byte) (withheld *failedTask, rejection error) {
	r := &t.records[index]
	if p.pool.screenResponse == nil || bytes.Contains(r.Body, newline) {
		return nil, nil
	}
	if rejection = p.pool.screenResponse(ctx, r, response); rejection == nil {
		return nil, nil
	}
	p.recordResponse(r, rejection)
	t.next, t.end = index, index+1
	if f := (failedTask{task: t, firstUnread: t.end, err: rejection}); p.canSpareRecords(&f) {
		return &f, rejection
	}
	return nil, rejection
}

func (p *pooledProcess) canSpareRecords(f *failedTask) bool {
	return p.isToBlame(f) && p.pool.mayHaveWorkingSibling(p.slot)
}

// isToBlame reports whether the process is a likelier cause of a failure than the records are, provided that another
// process works, and whether the records may be run again.
func (p *pooledProcess) isToBlame(f *failedTask) bool {
	hasSucceeded, hasStreak := p.slot.history()
	switch {
	case f.hasOutput, f.record().Calls.IsUnrepeatable(), f.hasKey() && p.hasSucceeded.Load():
		return false
	case !f.wasRead():
		return !p.hasSucceeded.Load()
	case f.wasRetried, p.pool.attempts == 1, stream.ExitCode(f.err) != 0: // the program has classified the failure itself
		return false
	}
	// A stretch of bad records with one key must not retire one slot after another.
	return !hasSucceeded || hasStreak && !f.hasKey()
}

// failOver starts a goroutine that gives a failed task to a working process other than that of slot. It nacks the
// records instead once no such process is to be expected.
func (pool *processPool) failOver(ctx context.Context, slot *poolSlot, f failedTask) {
	retry := f.task
	retry.wasRetried, retry.isMovable = retry.wasRetried || f.wasRead(), false
	f.done.Add(1) // keeps the records valid until their calls are counted
	pool.failovers.Go(func() {
		defer f.done.Done()
		for ctx.Err() == nil && pool.mayHaveWorkingSibling(slot) {
			var queue chan<- task // nil blocks
			if sibling := pool.workingSibling(slot); sibling != nil {
				queue = sibling.tasks
			}
			select {
			case queue <- retry:
				if f.wasRead() {
					pool.countCalls(&retry, true)
				}
				return
			case <-time.After(minBackoff): // the sibling may have failed since
			case <-ctx.Done():
			}
		}
		f.nackRecords()
	})
}

// chooseSuccessor returns the slot that takes over the keys of the given one, or nil if the given one stays in use.
func (pool *processPool) chooseSuccessor(slot *poolSlot) *poolSlot {
	if slot.keyFailures.Load() < maxKeyFailures {
		return nil
	}
	return pool.workingSibling(slot)
}

// forwardTasks retires a slot. It passes next, which may be nil, and all later tasks of the slot to successor, until
// ctx is done.
func (pool *processPool) forwardTasks(ctx context.Context, slot, successor *poolSlot, next *task) {
	pool.log.Warn("a process keeps failing, so another takes over its keys", "slot", slot.index, "successor", successor.index)
	for {
		if next == nil {
			select {
			case t := <-slot.tasks:
				next = &t
			case <-ctx.Done():
				return
			}
		}
		select {
		case successor.tasks <- *next:
			next = nil
		case <-ctx.Done():
			next.nack(context.Cause(ctx))
			return
		}
	}
}
