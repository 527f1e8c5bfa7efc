package journal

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
	"weir/stream"
	"weir/stream/internal/admission"
	"weir/stream/internal/captured"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/meter"
	"weir/stream/wire"
)

// Journal replays and stores the outputs of one role on one node. Protected by Inlet.mu.
type Journal struct {
	mu   *admission.Mutex
	cost *meter.CallCost
	rate *admission.RateLimit
	halt *admission.Halt

	Store           responsecache.Journal // nil if the role has no output journal
	MaySkipBuffers  bool                  // a result with large buffers need not be stored if its call is quick
	SavedCalls      uint64                // calls that the journal has made unnecessary; counts lines if the rate limit does
	ReplayedRecords uint64                // records that were replayed entirely from the journal

	activeBatches atomic.Int32 // batches in the handler whose outputs will be stored, for which a halt waits; needs no lock
}

// New returns a journal without a store. Journal hits go into cost, and are refunded to rate.
func New(mu *admission.Mutex, cost *meter.CallCost, rate *admission.RateLimit, halt *admission.Halt) *Journal {
	return &Journal{mu: mu, cost: cost, rate: rate, halt: halt}
}

// IsInUse reports whether the role has a store and is slow.
func (oj *Journal) IsInUse() bool { return oj.Store != nil && oj.cost.IsSlow() }

// IsBusy reports whether the handler has a batch whose outputs will be stored. It needs no lock.
func (oj *Journal) IsBusy() bool { return oj.activeBatches.Load() > 0 }

// Call is the journal's part in one call of the handler. With the zero value, the call does not use the journal.
type Call struct {
	Replayed, ReplayedLines int // the records that need no call, and their lines
	// LookupTime is the time spent on the journal. It is not counted as a cost of the role, because a slow journal
	// would otherwise keep a cheap role classified as slow.
	LookupTime time.Duration

	owner         *Journal
	store         responsecache.Journal // nil if the call does not use the journal
	batch         *handlercall.Batch
	maySkip       bool          // see skip.go
	usualCallTime time.Duration // for a line; 0 before the first measurement
	entries       []entry       // one for each record, once Replay has run
	earlyLookups  []*Lookup     // those of the frames in which the records arrived
}

// Attach makes the call c of a batch use the journal, if that is in use and all records come from taps with checkpoints. An entry
// is deleted when the checkpoint passes its record, so that of any other tap, whose claim is 0, would stay forever.
func (oj *Journal) Attach(c *Call, b *handlercall.Batch) {
	if oj.IsInUse() && !slices.Contains(b.Claims, 0) {
		c.owner, c.store, c.batch = oj, oj.Store, b
		c.maySkip, c.usualCallTime = oj.maySkip(), oj.cost.TimePerLine()
	}
}

// UsesJournal reports whether the call is attached.
func (c *Call) UsesJournal() bool { return c.store != nil }

// RecordHit records that the journal has supplied the outputs for some lines in place of one call. The lines count as a
// slow call, of four times the threshold. Otherwise the role would look cheap and stop consulting the journal.
func (oj *Journal) RecordHit(lines int) {
	oj.cost.AddSample(lines, 4*oj.cost.SlowThreshold()*time.Duration(lines))
	if !oj.rate.Lines {
		lines = 1
	}
	oj.SavedCalls += uint64(lines)
}

// entry is the result of looking up one record in the journal.
type entry struct {
	key      responsecache.Record  // the record's ID and a hash of its content
	chunks   []responsecache.Piece // outputs for line ranges; one with Lines == 0 covers the entire record
	replayed bool
}

// journalKey returns the journal key of a record. Besides the record's ID, it has a hash of the salt and of everything
// that a handler sees.
func journalKey(r *stream.Record, salt uint64) responsecache.Record {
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

// Replay emits the stored outputs of each record that the journal has in full, and refunds its rate limit
// tokens. It reports whether that covered all records of the batch.
func (c *Call) Replay(ctx context.Context) bool {
	if c.store == nil {
		return false
	}
	oj, b := c.owner, c.batch
	defer func() { c.LookupTime = time.Since(b.StartedAt) }()
	c.entries = make([]entry, b.Len())
	for i := range b.Records {
		// A handler may attach a few bytes, an annotation, to each output for a downstream merge. NoteRoom returns their
		// maximum size, which salts the key: after an edit of the graph, a new merge may need annotations that an older entry
		// lacks.
		annotationBytes, _ := b.Emitter(i).NoteRoom()
		c.entries[i].key = journalKey(&b.Records[i], uint64(annotationBytes))
	}
	c.findChunks(ctx)
	for i := range b.Records {
		entry := &c.entries[i]
		complete := slices.IndexFunc(entry.chunks, func(p responsecache.Piece) bool { return p.Lines == 0 })
		if complete < 0 {
			continue
		}
		outputs, ok := captured.Decode(entry.chunks[complete].Outputs)
		if !ok {
			continue
		}
		for k := range outputs {
			if err := b.Emitter(i).EmitCaptured(ctx, &outputs[k]); err != nil {
				b.Nack(i, err)
				break
			}
		}
		lines := int(b.Records[i].LineCount())
		entry.replayed = true
		c.Replayed++
		c.ReplayedLines += lines
		oj.mu.Lock()
		oj.RecordHit(lines)
		oj.ReplayedRecords++
		oj.rate.Refund(lines)
		oj.mu.Unlock()
	}
	return c.Replayed == b.Len()
}

// Chunk holds the journaled outputs for a range of lines of a block.
type Chunk struct {
	First, Lines int
	Outputs      []wire.Record
}

// Chunks returns the chunks that the journal has for the batch's only record, in order and without overlaps.
func (c *Call) Chunks() (chunks []Chunk) {
	if c.store == nil {
		return nil
	}
	next, end := 0, int(c.batch.Records[0].LineCount())
	for _, p := range c.entries[0].chunks {
		if p.Lines <= 0 || p.First < next || p.Lines > end-p.First {
			continue
		}
		if outputs, ok := captured.Decode(p.Outputs); ok {
			chunks = append(chunks, Chunk{p.First, p.Lines, outputs})
			next = p.First + p.Lines
		}
	}
	return chunks
}

// AddChunk stores the outputs for a range of lines of the batch's only record, and reports whether it did.
// It stores nothing if the call has no journal, or if the outputs include a dead letter. It does not block.
func (c *Call) AddChunk(first, lines int, outputs []wire.Record) (added bool) {
	if c.store != nil && !slices.ContainsFunc(outputs, captured.IsDeadLetter) {
		c.store.Add(c.entries[0].key, responsecache.Piece{First: first, Lines: lines, Outputs: captured.Encode(outputs)})
		return true
	}
	return false
}
