package stream

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/idpath"
	"weir/stream/internal/seqpath"
)

// A handler or sink can turn single lines of a block into dead letters, while the other lines proceed. A block may have
// thousands of bad lines, so a Batch, the records of one handler call, collects these dead letters into bundles. In this
// file, a bundle is a group of dead letters that are written together.
//
// The inlet's deadLetterWriter has a semaphore that limits the writes in progress. A bundle takes one permit of it, like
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

// FailedLine is a line of a record that has failed permanently, so that retrying would not help.
type FailedLine struct {
	Index  int               // line index in the record, from 0; determines the dead letter's ID
	Body   []byte            // without the newline; the entire body if the record is a file
	Header map[string]string // added to the record's headers in the dead letter; with Original, "" removes one
	Err    error             // the reason, which should identify the line
	// Original, if not nil, is stored instead of Body. It is the line before an earlier role has shortened it.
	Original []byte
}

// FailedLines is an error that a [Sink] wraps with [Poison], which marks an error as the fault of the data, to
// report that it has stored a block except for these lines. Each line becomes a separate dead letter. Err need
// not identify the line here, because the location is added to the dead letter's reason.
type FailedLines []FailedLine

func (lines FailedLines) Error() string {
	if len(lines) == 0 {
		return "no line has failed"
	}
	return fmt.Sprintf("line %d of the record: %v", lines[0].Index+1, lines[0].Err)
}

// totalBytes returns the size of the lines, including their newlines.
func (lines FailedLines) totalBytes() (n int) {
	for _, l := range lines {
		n += len(l.Body) + 1
	}
	return n
}

// deadLetterLines creates dead letters for the lines of record i that a sink has rejected.
func (b *Batch) deadLetterLines(ctx context.Context, i int, lines FailedLines) {
	for _, l := range lines {
		l.Err = fmt.Errorf("%s: %w", l.describe(b.At(i)), l.Err) // At returns the block's location in the input
		if b.PoisonLine(ctx, i, l) != nil {
			return // the record has been nacked
		}
	}
}

// describe identifies the line for an error message. location may hold the number of the block's first line, optionally
// followed by a space and a file name. If so, describe gives the line number in the input. Otherwise it quotes the line.
func (l FailedLine) describe(location string) string {
	digits, file, _ := strings.Cut(location, " ")
	if first, err := strconv.ParseUint(digits, 10, 63); err == nil && first > 0 {
		return fmt.Sprintf("line %d of %s", first+uint64(l.Index), cmp.Or(file, "the input"))
	}
	return "the line " + quoteExcerpt(l.Body)
}

// PoisonLine creates a dead letter from a copy of one line of record i. The outputs for the other lines proceed
// normally, and the record is acked once all its dead letters are stored. Call PoisonLine at most once per line. It
// blocks while too many dead letters are pending.
//
// If PoisonLine returns an error, the record has been nacked, and the handler should stop working on it. If dead
// letters have no destination, the nack stops the run with l.Err and exit code 65.
func (b *Batch) PoisonLine(ctx context.Context, i int, l FailedLine) error {
	// If fullBatch is set, b is only the subset of that batch whose outputs go to the output journal. discardOutputs keeps
	// this record out of the journal, and returns its index in the full batch, which then handles the call.
	if b.fullBatch != nil {
		return b.fullBatch.PoisonLine(ctx, b.journaling[i].discardOutputs(), l)
	}
	// A batch that only collects outputs, for work stealing, cannot write dead letters.
	if b.captureOnly {
		b.Nack(i, errCapturedFailure)
		return errCapturedFailure
	}
	if !b.inlet.deadLetters.hasDestination() {
		err := &badDataError{&ConfigError{l.Err}}
		b.Nack(i, err)
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	e, rec := b.emitters[i], b.Records[i]
	if e.closed {
		return ErrClosed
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
	// defersOutputs means that a merge or an ordered role is downstream. That role waits for something to fill this record's
	// position, so fail the record itself, and its dead letter will.
	case entireRecord && b.defersOutputs:
		b.Records[i].Header, e.nackErr = rec.Header, Poison(l.Err)
		return nil
	case !entireRecord:
		// Derive an ID for the line as if it were output number l.Index of the record; false means that it is not the last
		// output. Path identifies a record among the descendants of its source record, and Sum is the hash of the body.
		rec.ID.Path, rec.ID.Sum = idpath.Child(rec.ID.Path, lineDeadLetterSalt, l.Index, false), xxh3.Hash(l.Body)
	}
	rec.Body, rec.Key = bytes.Clone(l.Body), bytes.Clone(rec.Key)
	letter := b.newDeadLetter(i, rec, l.Err)
	if entireRecord && !b.inlet.deadLetters.admit(letter, !b.inlet.cfg.Serial) { // A sink may already count the record as stored.
		e.nackErr = errHalted
		return errHalted
	}
	e.failedLines++
	b.bundle = append(b.bundle, lineDeadLetter{letter, e})
	if b.bundleBytes += len(l.Body); len(b.bundle) < maxBundleDeadLetters && b.bundleBytes < maxBundleBytes {
		return nil
	}
	return b.writeBundleSync(ctx)
}

// lineDeadLetter is the dead letter for one line. It has no sequence path, because the outputs for the other lines fill
// the record's position at a downstream merge or ordered role.
type lineDeadLetter struct {
	*pendingDeadLetter
	emitter *recordEmitter // of the record; valid until the batch has acked or nacked its records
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

// writeBundleSync writes the collected dead letters, and returns when they are stored. It cannot leave the work to a
// goroutine, because a handler's context may be cancelled as soon as the handler returns. The caller must hold b.mu,
// which is released during the write.
func (b *Batch) writeBundleSync(ctx context.Context) (err error) {
	bundle := b.takeBundle()
	b.activeSends++
	b.mu.Unlock()
	if err = wait.Acquire(ctx, b.inlet.deadLetters.sem); err == nil {
		err = b.inlet.deadLetters.writeBundle(ctx, bundle)
		b.inlet.deadLetters.releasePermit()
	}
	b.mu.Lock()
	b.activeSends--
	for _, l := range bundle {
		if err != nil && !l.emitter.closed {
			l.emitter.nackErr = cmp.Or(l.emitter.nackErr, err)
		}
	}
	b.mu.Unlock()
	b.inlet.deadLetters.releaseBundle(bundle)
	b.mu.Lock()
	return err
}

// writeBundleAsync starts writing the remaining dead letters after the handler has returned. It blocks only while too
// many dead letters are pending.
func (b *Batch) writeBundleAsync(ctx context.Context) {
	b.mu.Lock()
	w, bundle := &b.inlet.deadLetters, b.takeBundle()
	b.mu.Unlock()
	if len(bundle) == 0 || wait.Acquire(ctx, w.sem) != nil {
		return // the records stay unacked, and are redelivered when their links close
	}
	w.wg.Go(func() { // exits when the dead letters are stored or ctx is done
		defer w.releasePermit()
		if w.writeBundle(ctx, bundle) == nil {
			w.releaseBundle(bundle)
		}
	})
}

// writeBundle writes all dead letters of a bundle: in order if they are emitted to another role, and concurrently if they
// go to a store.
func (w *deadLetterWriter) writeBundle(ctx context.Context, bundle []lineDeadLetter) error {
	inOrder := w.usesPort()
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
func (w *deadLetterWriter) releaseBundle(bundle []lineDeadLetter) {
	acks := acktrack.Releaser{Slabs: &w.cfg.Budget.slabs}
	for _, l := range bundle {
		acks.Release(l.tracker)
	}
	acks.Flush()
}

// markTombstoneIfAllFailed handles a block whose lines have all become dead letters. It marks the block's tombstone,
// which is the last of items, as standing for a dead letter, so that a downstream merge does not create a second one.
func (e *recordEmitter) markTombstoneIfAllFailed(items []outputItem) {
	// hasPendingOutput is false if the record has no output.
	if e.failedLines > 0 && !e.hasPendingOutput && len(items) > 0 && uint64(e.failedLines) >= e.batch.Records[e.index].lineCount() {
		items[len(items)-1].pos.TombstoneKind = seqpath.TombstoneDeadLetter
	}
}
