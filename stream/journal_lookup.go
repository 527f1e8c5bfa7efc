package stream

import (
	"context"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// A record must be looked up in the output journal before its call, because nothing on it proves that no node has stored its
// outputs. If the role has several nodes, the journal is a round trip away. The inlet therefore looks up all records of a
// frame together when it arrives, while the handler is still busy with earlier ones.
//
// The result only says which records are missing. A record that is marked as redelivered may still have a call in progress on
// another node, so it is looked up again when a handler takes it. The unmarked original of such a record may be waiting too,
// if an upstream role has sent it and then failed. That needs a role with several outputs, since the last is held back. A role
// with side effects therefore looks up early only the records that are the sole result of their source record.

// maxEarlyLookupAge is how long the result of an early lookup is used. A frame that waits longer is looked up again when
// a handler reaches it, since calls that long hardly notice the round trip.
const maxEarlyLookupAge = 2 * time.Second

// earlyLookup is the lookup of the records of one frame.
type earlyLookup struct {
	journal   responsecache.Journal
	keys      []responsecache.Record
	startedAt time.Time
	done      chan struct{}                 // closed when missing is set
	missing   map[responsecache.Record]bool // true for the keys that have no chunk
}

// looksUpEarly reports whether queued records are looked up. The caller must hold in.mu.
func (in *Inlet) looksUpEarly() bool {
	isRunning := in.stealer.ctx != nil && !in.closed
	usesJournal := in.journal.store != nil && in.callCost.IsSlow()
	return in.stealer.enabled && isRunning && usesJournal
}

// prepareLookup returns the lookup for a frame that is not queued yet, or nil if it gets none. It acquires in.mu.
func (in *Inlet) prepareLookup(rb *receivedBatch) *earlyLookup {
	in.mu.Lock()
	journal, isWanted, mayHaveSideEffects := in.journal.store, in.looksUpEarly(), in.callCost.AlwaysSlow
	in.mu.Unlock()
	if !isWanted {
		return nil
	}
	var keys []responsecache.Record
	var rec wire.Record
	for decoder := rb.decoder; decoder.Left() > 0 && decoder.Next(&rec) == nil; { // The handler loop reports any error.
		if isSoleResult := rec.Lineage.Share == 0; rec.Claim != 0 && (isSoleResult || !mayHaveSideEffects) {
			id := ID{Source: rec.Source, Gen: rec.Gen, Seq: rec.Seq, Path: rec.Path, Sum: xxh3.Hash(rec.Body)}
			annotationBytes, _ := seqpath.Path(rec.SequencePath).AnnotationCapacity()
			keys = append(keys, journalKey(&Record{ID: id, Out: Out{Key: rec.Key, Header: rec.Header}}, uint64(annotationBytes)))
		}
	}
	if keys == nil {
		return nil
	}
	return &earlyLookup{journal: journal, keys: keys}
}

// attachLookups gives a batch that uses the journal the lookups of its frames. The caller must hold in.mu.
func (in *Inlet) attachLookups(b *Batch, now time.Time) {
	for _, rb := range b.received {
		if rb.lookup == nil || b.call.journal == nil {
			continue
		}
		if rb.lookup.journal != b.call.journal || now.Sub(rb.lookup.startedAt) >= maxEarlyLookupAge {
			keys := rb.lookup.keys
			keys = keys[max(len(keys)-rb.remaining-b.Len(), 0):] // Earlier batches have taken the others.
			rb.lookup = &earlyLookup{journal: b.call.journal, keys: keys}
			in.startLookup(rb.lookup)
		}
		b.call.earlyLookups = append(b.call.earlyLookups, rb.lookup)
	}
}

// startLookup runs a lookup in the background. The caller must hold in.mu.
func (in *Inlet) startLookup(l *earlyLookup) {
	l.startedAt, l.done = time.Now(), make(chan struct{})
	if in.closed {
		close(l.done)
		return
	}
	ctx := in.stealer.ctx
	in.wg.Go(func() { // ends with ctx, or after the journal's timeout
		defer close(l.done)
		l.missing = responsecache.Missing(ctx, l.journal, l.keys)
	})
}

// findChunks sets the chunks of each entry of a call. It makes no request for a record that an early lookup has found missing,
// and tests the others together before it fetches any.
func findChunks(ctx context.Context, b *Batch) {
	c := &b.call
	var unknown []*journalEntry
	var keys []responsecache.Record
	for i := range c.entries {
		entry, r := &c.entries[i], &b.Records[i]
		if r.Repeated || r.Calls.Redelivered() || !c.wasMissing(ctx, entry.key) {
			unknown, keys = append(unknown, entry), append(keys, entry.key)
		}
	}
	var missing map[responsecache.Record]bool
	if len(keys) > 1 {
		missing = responsecache.Missing(ctx, c.journal, keys)
	}
	for _, entry := range unknown {
		if !missing[entry.key] {
			entry.chunks = c.journal.Find(ctx, entry.key)
		}
	}
}

// wasMissing reports whether one of the call's early lookups has found no chunk for key. It waits for their results.
func (c *callState) wasMissing(ctx context.Context, key responsecache.Record) bool {
	for _, l := range c.earlyLookups {
		if wait.For(ctx, l.done) == nil && l.missing[key] {
			return true
		}
	}
	return false
}
