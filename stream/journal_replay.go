package stream

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/record/brokermsg"
	"weir/internal/record/document"
	"weir/internal/record/fileref"
	"weir/internal/responsecache"
	"weir/stream/internal/meter"
	"weir/stream/wire"
)

// The output journal saves a slow role from repeating expensive calls. It stores the outputs of each call under the ID
// of the input, until the tap's checkpoint has passed that record. If the record is delivered again, the inlet emits
// the stored outputs instead of calling the handler. This file calls that a replay; it is unrelated to dead letters.
//
//  1. outputJournal.attach decides whether a batch uses the journal.
//  2. outputJournal.withReplay emits the outputs of the records that the journal has.
//  3. outputJournal.withStorage calls the handler for the others, and stores their outputs (journal_emitter.go).
//
// For a block that is processed in chunks of lines, the journal stores each chunk separately, as a responsecache.Piece.
// Replayed outputs get the same IDs as the originals, so sinks drop them as duplicates.

// outputJournal wraps the calls of a role, to replay and to store their outputs. Protected by Inlet.mu.
type outputJournal struct {
	lock *dispatchLock
	cost *meter.CallCost
	rate *rateLimiter
	halt *haltRule

	store           responsecache.Journal // nil if the role has no output journal
	savedCalls      uint64                // calls that the journal has made unnecessary; counts lines if the rate limit does
	replayedRecords uint64                // records that were replayed entirely from the journal

	activeBatches atomic.Int32 // batches in the handler whose outputs will be stored, for which a halt waits; needs no lock
}

// attach makes a batch use the journal if the role is slow and all records come from taps with checkpoints. An entry is
// deleted when the checkpoint passes its record, so that of any other tap, whose claim is 0, would stay forever.
func (oj *outputJournal) attach(b *Batch) {
	if oj.store != nil && !b.call.halted && oj.cost.IsSlow() && !slices.Contains(b.claims, 0) {
		b.call.journal = oj.store
	}
}

// recordHit records that the journal has supplied the outputs for some lines in place of one call. The lines count as a
// slow call, of four times the threshold. Otherwise the role would look cheap and stop consulting the journal.
func (oj *outputJournal) recordHit(lines int) {
	oj.cost.AddSample(lines, 4*oj.cost.SlowThreshold()*time.Duration(lines))
	if !oj.rate.Lines {
		lines = 1
	}
	oj.savedCalls += uint64(lines)
}

// withReplay wraps next, which is called only if the journal lacks some of a batch's records.
func (oj *outputJournal) withReplay(next callFunc) callFunc {
	return func(ctx context.Context, b *Batch) error {
		if b.call.journal != nil && oj.replay(ctx, b) {
			return nil
		}
		return next(ctx, b)
	}
}

// journalEntry is the result of looking up one record in the journal.
type journalEntry struct {
	key      responsecache.Record  // the record's ID and a hash of its content
	chunks   []responsecache.Piece // outputs for line ranges; one with Lines == 0 covers the entire record
	replayed bool
}

// journalKey returns the journal key of a record. Besides the record's ID, it has a hash of the salt and of everything
// that a handler sees.
func journalKey(r *Record, salt uint64) responsecache.Record {
	sum := xxh3.HashSeed(r.Key, r.ID.Sum^salt)
	for i := range r.Parts {
		sum = xxh3.HashSeed(r.Parts[i].Body, sum)
	}
	for name, value := range r.Header {
		// Skip the headers with timestamps or with the location of a file, which differ in each run.
		variesByRun := strings.HasPrefix(name, brokermsg.HeaderJobStepPrefix) || name == fileref.Header || name == fileref.HeaderAttributes
		if !variesByRun && name != document.Header { // Releases up to 0.7.0 journaled documents without their mark.
			sum += xxh3.HashStringSeed(value, xxh3.HashString(name))
		}
	}
	return responsecache.Record{Source: r.ID.Source, Gen: r.ID.Gen, Seq: r.ID.Seq, Path: r.ID.Path, Sum: sum}
}

// replay emits the stored outputs of each record that the journal has in full, and refunds its rate limit
// tokens. It reports whether that covered all records of the batch.
func (oj *outputJournal) replay(ctx context.Context, b *Batch) bool {
	c := &b.call
	defer func() { c.lookupTime = time.Since(b.startedAt) }()
	c.entries = make([]journalEntry, b.Len())
	for i, e := range b.emitters[:b.Len()] {
		// A handler may attach a few bytes, an annotation, to each output for a downstream merge. NoteRoom returns their
		// maximum size, which salts the key: after an edit of the graph, a new merge may need annotations that an older entry
		// lacks.
		annotationBytes, _ := e.NoteRoom()
		c.entries[i].key = journalKey(&b.Records[i], uint64(annotationBytes))
	}
	findChunks(ctx, b)
	for i, e := range b.emitters[:b.Len()] {
		entry := &c.entries[i]
		complete := slices.IndexFunc(entry.chunks, func(p responsecache.Piece) bool { return p.Lines == 0 })
		if complete < 0 {
			continue
		}
		outputs, ok := decodeOutputs(entry.chunks[complete].Outputs)
		if !ok {
			continue
		}
		for k := range outputs {
			if err := e.emitCaptured(ctx, &outputs[k]); err != nil {
				b.Nack(i, err)
				break
			}
		}
		lines := int(b.Records[i].lineCount())
		entry.replayed = true
		c.replayed++
		c.replayedLines += lines
		oj.lock.mu.Lock()
		oj.recordHit(lines)
		oj.replayedRecords++
		oj.rate.refund(lines)
		oj.lock.mu.Unlock()
	}
	return c.replayed == b.Len()
}

// journalChunk holds the journaled outputs for a range of lines of a block.
type journalChunk struct {
	first, lines int
	outputs      []wire.Record
}

// journaledChunks returns the chunks that the journal has for the batch's only record, in order and without overlaps.
func (b *Batch) journaledChunks() (chunks []journalChunk) {
	if b.call.journal == nil {
		return nil
	}
	next, end := 0, int(b.Records[0].lineCount())
	for _, p := range b.call.entries[0].chunks {
		if p.Lines <= 0 || p.First < next || p.Lines > end-p.First {
			continue
		}
		if outputs, ok := decodeOutputs(p.Outputs); ok {
			chunks = append(chunks, journalChunk{p.First, p.Lines, outputs})
			next = p.First + p.Lines
		}
	}
	return chunks
}

// addChunkToJournal stores the outputs for a range of lines of the batch's only record, and reports whether it did.
// It stores nothing if the call has no journal, or if the outputs include a dead letter. It does not block.
func (b *Batch) addChunkToJournal(first, lines int, outputs []wire.Record) (added bool) {
	if c := &b.call; c.journal != nil && !slices.ContainsFunc(outputs, isCapturedDeadLetter) {
		c.journal.Add(c.entries[0].key, responsecache.Piece{First: first, Lines: lines, Outputs: encodeOutputs(outputs)})
		return true
	}
	return false
}

// WatchCalls declares that the handler's calls may be expensive, and makes the inlet measure them. While they are slow,
// the inlet obeys Halt, and stores their outputs in the output journal j, unless j is nil. If always is set, the calls
// count as slow regardless of their duration. Call WatchCalls before Run, and again whenever the handler is replaced.
func (in *Inlet) WatchCalls(j responsecache.Journal, always bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.callCost.Enabled { // write it only once, because it is read without the lock
		in.callCost.Enabled = true
	}
	in.journal.store = j
	in.callCost.AlwaysSlow = always
}

// Recalled returns the number of journal hits, which are calls that the output journal has saved. It is unrelated to
// the recall of records in work stealing. It counts lines if the role's rate limit does, and records otherwise.
func (in *Inlet) Recalled() uint64 {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.journal.savedCalls
}
