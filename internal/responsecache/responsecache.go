// Package responsecache defines the interfaces between roles that make expensive calls and the store that saves the
// results of those calls. Package cachestore implements them.
//
// There are two kinds of storage. A [Memory] is the response cache of a role with the key remember. It is keyed by the
// content of a line, and is persistent. A [Journal] is the output journal of any slow role. It is keyed by record ID,
// and keeps outputs only until their records are acked.
package responsecache

import (
	"context"
	"errors"
	"time"
)

// SlowLineThreshold is the processing time per line from which a role counts as slow, and gets a Journal. Journaling a
// line on the role's own node takes about a hundredth of this time. Only tests change the threshold, before any node
// starts, so that the machine's load does not decide which roles are slow.
var SlowLineThreshold = time.Millisecond

// MaxResponseBytes limits the size of one entry of the response cache, and of all journal chunks of one record. It equals the size of
// the largest record.
const MaxResponseBytes = 64 << 20

// ErrTooLarge is returned for a response of more than MaxResponseBytes.
var ErrTooLarge = errors.New("an entry of the response cache cannot have more than 64 MiB")

// Key is the cache key of a line: a hash of its content.
type Key [16]byte

// UntypedKey is the key of no line. Its lookup returns AllowsTypes, unless the role has responses from before typed values. It misses
// if the store itself is of such a release.
var UntypedKey = Key([]byte("weir: untyped\x00\x00\x00"))

// AllowsTypes is a response for UntypedKey.
const AllowsTypes = "types"

// Memory is the response cache of one role. Its methods are safe for concurrent use. They block during an outage of the
// store, and fail only when ctx is done.
type Memory interface {
	// Recall looks up the response for a line. On a miss, the caller acquires a lock on the key, and must call Store or
	// Release. Until then, Recall for the same key blocks on all nodes. The lock is released automatically if the
	// caller's node is lost.
	Recall(ctx context.Context, key Key) (response []byte, found bool, err error)
	// Store saves the response for a line, and returns once it is on the disk of every replica. It releases the key
	// lock, even on an error. The caller must continue with stored instead of response: a lock can be lost in an
	// outage, and then the first of two responses wins. A response above MaxResponseBytes gives ErrTooLarge.
	Store(ctx context.Context, key Key, response []byte) (stored []byte, err error)
	// Release releases the key lock without storing a response. It does not block.
	Release(key Key)
}

// GroupMemory is implemented by a Memory that can serve many keys in one round trip.
type GroupMemory interface {
	// RecallGroup is Recall for several keys in one round trip, except that it does not wait for locked keys. After an
	// error, the caller holds no lock.
	RecallGroup(ctx context.Context, keys []Key) ([]Lookup, error)
	// StoreGroup is Store for one or more keys in one round trip. It replaces each response with the stored one.
	StoreGroup(ctx context.Context, keys []Key, responses [][]byte) error
}

// Lookup is the result of GroupMemory.RecallGroup for one key.
type Lookup struct {
	Status   LookupStatus
	Response []byte // only for a Hit
}

// LookupStatus tells the caller of GroupMemory.RecallGroup how to continue with a key.
type LookupStatus int

// The values of LookupStatus.
const (
	Busy LookupStatus = iota // The key was locked, possibly by an earlier key of the group. Recall waits for it.
	Hit                      // The key has a response.
	Miss                     // The caller has acquired the key's lock.
)

// Replacer is implemented by a Memory that can replace a cached response.
type Replacer interface {
	// RecallOther is like Memory.Recall, but treats the response rejected as a miss, which the caller's Store then replaces. The
	// old response stays in the cache until that succeeds.
	RecallOther(ctx context.Context, key Key, rejected []byte) (response []byte, found bool, err error)
}

// Deleter is implemented by a Memory that can delete a cached response.
type Deleter interface {
	Delete(ctx context.Context, key Key) error
}

// Record identifies a record in a Journal. Source, Gen and Seq are the partition, generation and sequence number of its
// root. Path is a hash of how it was derived from that root, and Sum is the hash of its body.
type Record struct{ Source, Gen, Seq, Path, Sum uint64 }

// Piece is a chunk of the output journal: a role's outputs for some adjacent lines of a record.
type Piece struct {
	First   int    // index of the first line
	Lines   int    // number of lines, or 0 if the chunk covers the entire record
	Outputs []byte // in an encoding that the data path defines
}

// Journal stores the outputs of one role for records that are not yet acked, so that a redelivered record does not
// repeat its calls. Its methods are safe for concurrent use. The journal is only an optimization, and no result depends
// on it: a chunk that it cannot reach or store counts as missing.
type Journal interface {
	// Find returns the chunks of a record, ordered by their first line. They may overlap.
	Find(ctx context.Context, r Record) []Piece
	// Add stores a chunk in the background, and takes ownership of it. Within 100 ms the chunk is safe from the crash
	// of any process.
	Add(r Record, p Piece)
	// Flush blocks until all chunks added so far would survive a crash.
	Flush(ctx context.Context) error
}

// GroupJournal is implemented by a Journal that can test many records in one round trip.
type GroupJournal interface {
	// Missing returns a map that is true for the records which certainly have no chunk.
	Missing(ctx context.Context, records []Record) map[Record]bool
}

// Missing calls GroupJournal.Missing. For any other journal, it reports no record as missing.
func Missing(ctx context.Context, j Journal, records []Record) map[Record]bool {
	if group, ok := j.(GroupJournal); ok {
		return group.Missing(ctx, records)
	}
	return nil
}
