package cachestore

import (
	"encoding/binary"
	"sync"

	"weir/internal/state/store"
)

const (
	// keyFilterBytes is the size of a keyFilter. After a million responses, it still spares 94 % of the reads of new keys.
	keyFilterBytes = 2 << 20
	// maxFilteredNamespaces limits keyFilter.wasEmpty. The keys of further namespaces are always read from the store.
	maxFilteredNamespaces = 1024
)

// keyFilter lets the first run of a role miss the cache without reading the store, where a miss searches several
// memtables. It is a Bloom filter, with one hash, of all keys that its server has written. It therefore covers every
// namespace that the server has seen empty. The zero value is ready to use, and safe for concurrent use.
type keyFilter struct {
	mu       sync.Mutex
	bits     []byte // nil until the first key is added
	wasEmpty map[Namespace]bool
}

// filterBit returns the position of a cache key in a keyFilter. The part after the namespace is a hash already.
func filterBit(key []byte) (index uint32, mask byte) {
	hash := binary.LittleEndian.Uint32(key[digestBytes:])
	return hash / 8 % keyFilterBytes, 1 << (hash % 8)
}

// add must be called before the response for a key is committed.
func (f *keyFilter) add(key []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.bits == nil {
		f.bits = make([]byte, keyFilterBytes)
	}
	index, mask := filterBit(key)
	f.bits[index] |= mask
}

// excludes reports whether st certainly has no response for a key.
func (f *keyFilter) excludes(st store.Store, key []byte) bool {
	namespace := Namespace(key)
	index, mask := filterBit(key)
	f.mu.Lock()
	wasEmpty, isKnown := f.wasEmpty[namespace]
	mayBeAdded, isFull := f.bits != nil && f.bits[index]&mask != 0, len(f.wasEmpty) >= maxFilteredNamespaces
	f.mu.Unlock()
	if !isKnown && !isFull {
		f.checkNamespace(st, namespace)
	}
	return wasEmpty && !mayBeAdded
}

func (f *keyFilter) checkNamespace(st store.Store, namespace Namespace) {
	isEmpty := isCertainlyEmpty(st, namespace.responseKey(nil))
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wasEmpty == nil {
		f.wasEmpty = make(map[Namespace]bool)
	}
	f.wasEmpty[namespace] = isEmpty
}

// isCertainlyEmpty reports whether no key of st starts with prefix. After an error it returns false, which leaves it to
// the next read to report the error.
func isCertainlyEmpty(st store.Store, prefix []byte) bool {
	isEmpty := true
	err := st.Scan(prefix, store.PrefixEnd(prefix), func(_, _ []byte) bool {
		isEmpty = false
		return false
	})
	return isEmpty && err == nil
}
