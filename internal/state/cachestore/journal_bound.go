package cachestore

import (
	"bytes"
	"sync"

	"weir/internal/state/store"
)

// journalBound is an upper bound on the keys in a store's output journal. Keys rise with a source's sequence numbers, so
// the first delivery of a record usually lies above the bound, and needs no request. It is safe for concurrent use.
type journalBound struct {
	mu         sync.Mutex
	isKnown    bool // the journal was empty when the store was opened
	highestKey []byte
}

// initialize must be called before the store gets a request.
func (b *journalBound) initialize(st store.Store) {
	b.isKnown = isCertainlyEmpty(st, prefixJournal.key(nil))
}

// add must be called before the chunk with the given key is committed.
func (b *journalBound) add(key []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if bytes.Compare(key, b.highestKey) > 0 {
		b.highestKey = append(b.highestKey[:0], key...)
	}
}

// excludes reports whether certainly no key starts with prefix.
func (b *journalBound) excludes(prefix []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.isKnown && bytes.Compare(prefix, b.highestKey) > 0
}
