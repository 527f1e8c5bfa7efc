// Package store provides the sorted key-value stores that hold the state of shards. It keeps the data on disk in
// Pebble, and uses a fixed amount of memory. A node has one Pebble database, the [DB]. Within it, each shard on that node
// has its own store, of type [Local]. The package knows nothing of other nodes: package replica does the replication.
//
// Goroutines: a DB has those of Pebble, and one for each write in flight. DB.Close waits for them, except after a disk
// failure, when a write may never return.
package store

import (
	"bytes"
	"context"
	"errors"
)

// Store is the state of one shard, local or replicated. It is safe for concurrent use. Reads neither see nor wait
// for a Commit that is not yet durable.
type Store interface {
	// Get returns the value of a key. The caller owns the returned slice.
	Get(key []byte) (value []byte, found bool, err error)
	// Scan yields the keys in [from, to) in order, from a consistent snapshot. An empty to means no upper bound. The slices
	// are valid only until yield returns. yield may call methods of the store.
	Scan(from, to []byte, yield func(key, value []byte) bool) error
	// Commit applies a batch atomically and durably on all replicas of the shard. While a replica that it needs is
	// unavailable, it blocks. It neither retains nor resets the batch. After an error the batch may or may not have been
	// applied, so the caller must discard its in-memory state.
	Commit(ctx context.Context, b *Batch) error
}

// ErrClosed means that the store has been closed or removed.
var ErrClosed = errors.New("the store is closed")

// PrefixEnd returns the smallest key that is greater than all keys with the given prefix, or nil if there is none.
func PrefixEnd(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			end := bytes.Clone(prefix[:i+1])
			end[i]++
			return end
		}
	}
	return nil
}
