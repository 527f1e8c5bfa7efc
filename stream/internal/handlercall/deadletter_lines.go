package handlercall

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/record/docbuffer"
	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/errclass"
	"weir/stream/internal/idpath"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/seqpath"
	"weir/stream/send"
)

// A handler or sink can turn single lines of a block into dead letters, while the other lines proceed. A block may have
// thousands of bad lines, so a Batch, the records of one handler call, collects these dead letters into bundles. In this
// file, a bundle is a group of dead letters that are written together.
//
// The inlet's DeadLetterWriter has a semaphore that limits the writes in progress. A bundle takes one permit of it, like
// a single dead letter. Its entries are passed to the dead letter store concurrently, so that the store can write them
// with one fsync.

const (
	// maxBundleDeadLetters and maxBundleBytes limit the size of a bundle. With maxPendingDeadLetters bundles, an inlet
	// has at most 4096 dead letters in progress, each in its own goroutine.
	maxBundleDeadLetters = 256
	maxBundleBytes       = 256 << 10
	// lineDeadLetterSalt goes into the hash that derives the ID of a line's dead letter from the ID of its block. A normal
	// output uses the hash of its role there, and the pieces into which a keyed edge splits a block use 0, so these IDs
	// stay distinct.
	lineDeadLetterSalt = 1
)

// DeadLetterLines creates dead letters for the lines of record i that a sink has rejected.
func (b *Batch) DeadLetterLines(ctx context.Context, i int, lines stream.FailedLines) {
	for _, l := range lines {
		l.Err = fmt.Errorf("%s: %w", recordconv.DescribeLine(l, b.At(i)), l.Err) // At returns the block's location in the input
		if b.PoisonLine(ctx, i, l) != nil {
			return // the record has been nacked
		}
	}
}

// PoisonLine implements stream.BatchControl.
func (b *Batch) PoisonLine(ctx context.Context, i int, l stream.FailedLine) error {
	// A batch that only collects outputs, for work stealing, cannot write dead letters.
	if b.CaptureOnly {
		b.Nack(i, ErrCapturedFailure)
		return ErrCapturedFailure
	}
	if !b.role.DeadLetters.HasDestination() {
		err := &errclass.BadData{Err: &stream.ConfigError{Err: l.Err}}
		b.Nack(i, err)
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	e, rec := b.emitters[i], b.Records[i]
	if e.closed {
		return stream.ErrClosed
	}
	rec.Header = make(map[string]string, len(rec.Header)+len(l.Header))
	maps.Copy(rec.Header, b.Records[i].Header)
	maps.Copy(rec.Header, l.Header)
	entireRecord := rec.IsFile() || len(l.Body) == len(rec.Body)
	if l.Original != nil {
		l.Body, entireRecord = l.Original, false
		maps.DeleteFunc(rec.Header, func(_, value string) bool { return value == "" })
	}
	switch {
	// DefersOutputs means that a merge or an ordered role is downstream. That role waits for something to fill this record's
	// position, so fail the record itself, and its dead letter will.
	case entireRecord && b.DefersOutputs:
		b.Records[i].Header, e.nackErr = rec.Header, stream.Poison(l.Err)
		return nil
	case !entireRecord:
		// Derive an ID for the line as if it were output number l.Index of the record; false means that it is not the last
		// output. Path identifies a record among the descendants of its source record, and Sum is the hash of the body.
		rec.ID.Path, rec.ID.Sum = idpath.Child(rec.ID.Path, lineDeadLetterSalt, l.Index, false), xxh3.Hash(l.Body)
	}
	rec.Body, rec.Key = bytes.Clone(l.Body), bytes.Clone(rec.Key)
	if entireRecord && e.packedInput != nil { // The handler may have got text.
		rec.Body, rec.Header, rec.Buffers = bytes.Clone(e.packedInput), docbuffer.Mark(rec.Header), nil
	}
	rec.Out = recordconv.Pack(rec.Out)
	letter := b.newDeadLetter(i, rec, l.Err)
	if entireRecord && !b.role.DeadLetters.admit(letter, !b.role.IsSink) { // A sink may already count the record as stored.
		e.nackErr = errclass.ErrHalted
		return errclass.ErrHalted
	}
	e.failedLines++
	b.bundle = append(b.bundle, lineDeadLetter{letter, e})
	if b.bundleBytes += len(rec.Body); len(b.bundle) < maxBundleDeadLetters && b.bundleBytes < maxBundleBytes {
		return nil
	}
	return b.writeBundleSync(ctx)
}

// lineDeadLetter is the dead letter for one line. It has no sequence path, because the outputs for the other lines fill
// the record's position at a downstream merge or ordered role.
type lineDeadLetter struct {
	*pendingDeadLetter
	emitter *Emitter // of the record; valid until the batch has acked or nacked its records
}

// takeBundle removes the collected dead letters from the batch, and counts each as an unacked output of its record. It
// drops those of nacked records, because the next attempt will produce them again. The caller must hold b.mu.
func (b *Batch) takeBundle() []lineDeadLetter {
	bundle := slices.DeleteFunc(b.bundle, func(l lineDeadLetter) bool { return l.emitter.nackErr != nil })
	b.bundle, b.bundleBytes = nil, 0
	for _, l := range bundle {
		atomic.AddInt32(&l.tracker.Refs, 1) // refs counts what must be acked before the record is
	}
	return bundle
}

// FlushLineDeadLetters returns when the dead letters that PoisonLine has collected so far are stored.
func (b *Batch) FlushLineDeadLetters(ctx context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.bundle) == 0 {
		return nil
	}
	return b.writeBundleSync(ctx)
}

// writeBundleSync writes the collected dead letters, and returns when they are stored. It cannot leave the work to a
// goroutine, because a handler's context may be cancelled as soon as the handler returns. The caller must hold b.mu,
// which is released during the write.
func (b *Batch) writeBundleSync(ctx context.Context) (err error) {
	bundle := b.takeBundle()
	b.activeSends++
	b.mu.Unlock()
	if err = wait.Acquire(ctx, b.role.DeadLetters.sem); err == nil {
		err = b.role.DeadLetters.writeBundle(ctx, bundle)
		b.role.DeadLetters.releasePermit()
	}
	b.mu.Lock()
	b.activeSends--
	for _, l := range bundle {
		if err != nil && !l.emitter.closed {
			l.emitter.nackErr = cmp.Or(l.emitter.nackErr, err)
		}
	}
	b.mu.Unlock()
	b.role.DeadLetters.releaseBundle(bundle)
	b.mu.Lock()
	return err
}

// writeBundleAsync starts writing the remaining dead letters after the handler has returned. It blocks only while too
// many dead letters are pending.
func (b *Batch) writeBundleAsync(ctx context.Context) {
	b.mu.Lock()
	w, bundle := &b.role.DeadLetters, b.takeBundle()
	b.mu.Unlock()
	if len(bundle) == 0 || wait.Acquire(ctx, w.sem) != nil {
		return // the records stay unacked, and are redelivered when their links close
	}
	w.cfg.Goroutines.Go(func() { // exits when the dead letters are stored or ctx is done
		defer w.releasePermit()
		if w.writeBundle(ctx, bundle) == nil {
			w.releaseBundle(bundle)
		}
	})
}

// writeBundle writes all dead letters of a bundle: in order if they are emitted to another role, and concurrently if they
// go to a store.
func (w *DeadLetterWriter) writeBundle(ctx context.Context, bundle []lineDeadLetter) error {
	inOrder := w.UsesPort()
	errs := make([]error, len(bundle))
	var group sync.WaitGroup
	for k, l := range bundle {
		if inOrder {
			errs[k] = w.writeOrStopRun(ctx, l.pendingDeadLetter)
		} else {
			group.Go(func() { errs[k] = w.writeOrStopRun(ctx, l.pendingDeadLetter) }) // exits when the dead letter is stored or ctx is done
		}
	}
	group.Wait()
	return cmp.Or(errs...)
}

// releaseBundle stops counting the dead letters as unacked outputs of their records.
func (w *DeadLetterWriter) releaseBundle(bundle []lineDeadLetter) {
	acks := acktrack.Releaser{Slabs: &w.cfg.Budget.Slabs}
	for _, l := range bundle {
		acks.Release(l.tracker)
	}
	acks.Flush()
}

// markTombstoneIfAllFailed handles a block whose lines have all become dead letters. It marks the block's tombstone,
// which is the last of items, as standing for a dead letter, so that a downstream merge does not create a second one.
func (e *Emitter) markTombstoneIfAllFailed(items []send.Output) {
	// hasPendingOutput is false if the record has no output.
	if e.failedLines > 0 && !e.hasPendingOutput && len(items) > 0 && uint64(e.failedLines) >= e.batch.Records[e.index].LineCount() {
		items[len(items)-1].Position.TombstoneKind = seqpath.TombstoneDeadLetter
	}
}
