package journal

import (
	"context"
	"sync"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/stream"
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

// Lookup is the lookup of the records of one frame.
type Lookup struct {
	store     responsecache.Journal
	keys      []responsecache.Record
	startedAt time.Time
	done      chan struct{}                 // closed when missing is set
	missing   map[responsecache.Record]bool // true for the keys that have no chunk
}

// NewLookup returns the lookup for the records of a frame, or nil if none of them can be looked up early.
func NewLookup(store responsecache.Journal, decoder wire.Batch, mayHaveSideEffects bool) *Lookup {
	var keys []responsecache.Record
	var rec wire.Record
	for decoder.Left() > 0 && decoder.Next(&rec) == nil { // The handler loop reports any error.
		if isSoleResult := rec.Lineage.Share == 0; rec.Claim != 0 && (isSoleResult || !mayHaveSideEffects) {
			id := stream.ID{Source: rec.Source, Gen: rec.Gen, Seq: rec.Seq, Path: rec.Path, Sum: xxh3.Hash(rec.Body)}
			annotationBytes, _ := seqpath.Path(rec.SequencePath).AnnotationCapacity()
			keys = append(keys, journalKey(&stream.Record{ID: id, Out: stream.Out{Key: rec.Key, Header: rec.Header}}, uint64(annotationBytes)))
		}
	}
	if keys == nil {
		return nil
	}
	return &Lookup{store: store, keys: keys}
}

// Start runs the lookup in a goroutine of wg.
func (l *Lookup) Start(ctx context.Context, wg *sync.WaitGroup) {
	l.startedAt, l.done = time.Now(), make(chan struct{})
	wg.Go(func() { // ends with ctx, or after the journal's timeout
		defer close(l.done)
		l.missing = responsecache.Missing(ctx, l.store, l.keys)
	})
}

// Renew returns a new lookup for the last count records of l's frame, if l is too old for the call or used another store. It
// returns nil if l will do.
func (c *Call) Renew(l *Lookup, count int, now time.Time) *Lookup {
	if l.store == c.store && now.Sub(l.startedAt) < maxEarlyLookupAge {
		return nil
	}
	return &Lookup{store: c.store, keys: l.keys[max(len(l.keys)-count, 0):]}
}

// AddLookup lets the call use the result of a lookup. One that was never started finds nothing missing.
func (c *Call) AddLookup(l *Lookup) {
	if l.done != nil {
		c.earlyLookups = append(c.earlyLookups, l)
	}
}

// findChunks sets the chunks of each entry of a call. It makes no request for a record that an early lookup has found missing,
// and tests the others together before it fetches any.
func (c *Call) findChunks(ctx context.Context) {
	var unknown []*entry
	var keys []responsecache.Record
	for i := range c.entries {
		entry, r := &c.entries[i], &c.batch.Records[i]
		if r.Repeated || r.Calls.Redelivered() || !c.wasMissing(ctx, entry.key) {
			unknown, keys = append(unknown, entry), append(keys, entry.key)
		}
	}
	var missing map[responsecache.Record]bool
	if len(keys) > 1 {
		missing = responsecache.Missing(ctx, c.store, keys)
	}
	for _, entry := range unknown {
		if !missing[entry.key] {
			entry.chunks = c.store.Find(ctx, entry.key)
		}
	}
}

// wasMissing reports whether one of the call's early lookups has found no chunk for key. It waits for their results.
func (c *Call) wasMissing(ctx context.Context, key responsecache.Record) bool {
	for _, l := range c.earlyLookups {
		if wait.For(ctx, l.done) == nil && l.missing[key] {
			return true
		}
	}
	return false
}
