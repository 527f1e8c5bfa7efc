// Package store keeps the state of shards: sorted keys and values, on disk beyond a fixed amount of memory. A node has one [DB], and
// each shard a [Local] store in it. The package knows nothing of other nodes: package replica makes the copies.
//
// A DB has Pebble's goroutines, and one for each write in flight. Close waits for them, unless the disk has failed.
package store

import (
	"bytes"
	"context"
	"errors"
)

// Store is the state of one shard. It is safe for concurrent use. Reads neither see nor wait for a Commit that is not yet durable.
type Store interface {
	// Get returns the value of a key. The caller owns it.
	Get(key []byte) (value []byte, found bool, err error)
	// Scan yields the keys from from up to but not including to, in order and as of one moment. An empty to is the end. The slices are
	// lent until yield returns, and yield may use the store.
	Scan(from, to []byte, yield func(key, value []byte) bool) error
	// Commit applies a batch atomically and durably on all copies, and waits through outages. It neither keeps nor resets the batch.
	// After an error the batch may have been applied, so the caller must discard what it holds in memory.
	Commit(ctx context.Context, b *Batch) error
}

// ErrClosed says that the store was closed or removed.
var ErrClosed = errors.New("the store is closed")

// PrefixEnd returns the least key behind all that begin with prefix, or nil if there is none.
func PrefixEnd(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			after := bytes.Clone(prefix[:i+1])
			after[i]++
			return after
		}
	}
	return nil
}
