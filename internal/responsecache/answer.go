// Package responsecache is the contract between the roles that make costly calls and the store that keeps what these calls have returned.
// Package answers implements it.
//
// There are two kinds of entries. A [Memory] has the answers of a role with the key remember, by their lines and for good. A [Journal]
// has the outputs of any slow role, by the IDs of their records and only until these are acked.
package responsecache

import (
	"context"
	"errors"
	"time"
)

// SlowLineThreshold is the time for a line from which a role is slow. A journal on its own node costs about a hundredth of it.
// Only tests change it, before any node starts, so that the machine's load does not decide which roles are slow.
var SlowLineThreshold = time.Millisecond

// MaxResponseBytes is the greatest size of an answer, and of the pieces of one record. It is that of the largest record.
const MaxResponseBytes = 64 << 20

// ErrTooLarge says that an answer has more than MaxResponseBytes bytes.
var ErrTooLarge = errors.New("an answer of more than 64 MiB cannot be remembered")

// Key is the hash of a line.
type Key [16]byte

// Memory has the remembered answers of one role. Any goroutine may call its methods. They wait through an outage of the store, and
// return an error only when ctx is done.
type Memory interface {
	// Recall returns the answer to a line. If there is none, the caller holds the key, and must call Store or Release. Until then,
	// Recall of the same key waits on all nodes. The hold ends by itself if the caller's node is lost.
	Recall(ctx context.Context, key Key) (answer []byte, found bool, err error)
	// Store returns when the line's answer is on the disk of each copy. It ends the hold, also after an error. The caller must go on
	// with stored: a hold can be lost in an outage, and then the first of two answers counts. One beyond MaxResponseBytes gives ErrTooLarge.
	Store(ctx context.Context, key Key, answer []byte) (stored []byte, err error)
	// Release ends the hold without an answer. It does not wait.
	Release(key Key)
}

// Record is the ID of a record, with the hash of its body.
type Record struct{ Source, Gen, Seq, Path, Sum uint64 }

// Piece is what a role has made of some adjacent lines of a record.
type Piece struct {
	First   int    // This is the index of the first line.
	Lines   int    // It is 0 if the piece is the whole record.
	Outputs []byte // Package stream defines the encoding.
}

// Journal has the outputs of one role for records that are not acked yet. Any goroutine may call its methods. It only saves calls, so
// no result depends on it: what it cannot reach or store counts as missing.
type Journal interface {
	// Find returns the pieces of a record in the order of their lines. They may overlap.
	Find(ctx context.Context, r Record) []Piece
	// Add takes a piece, which it keeps. It does not wait. The piece survives a kill of any process within 100 ms.
	Add(r Record, p Piece)
	// Flush waits until all that was added survives a kill.
	Flush(ctx context.Context) error
}
