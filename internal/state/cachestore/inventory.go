package cachestore

// This file counts and copies responses in the store of a run, which no node may have open.

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/responsecache"
	"weir/internal/state/store"
)

// CountResponses returns, for each namespace, the number of unexpired responses for keys that no namespace before it has.
func CountResponses(dir string, maxAge time.Duration, namespaces ...Namespace) ([]int, error) {
	counts, now := make([]int, len(namespaces)), time.Now()
	return counts, updateOffline(dir, func(s store.Store, _ *store.Batch) error {
		for i, namespace := range namespaces {
			err := scanResponses(s, namespace, namespaces[:i], func(key, value []byte) error {
				if _, fresh := decodeResponse(value, now, maxAge); fresh && responsecache.Key(key) != responsecache.UntypedKey {
					counts[i]++
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// CopyResponses adds the responses of one namespace to another, unless that has their keys. They keep their age.
func CopyResponses(dir string, from, to Namespace) error {
	return updateOffline(dir, func(s store.Store, b *store.Batch) error {
		return scanResponses(s, from, []Namespace{to}, func(key, value []byte) error {
			if b.Set(to.responseKey(key), value); b.Size() < targetCommitBytes {
				return nil
			}
			defer b.Reset()
			return commitOffline(s, b)
		})
	})
}

// NewestNamespace returns the namespace with the most recent response of a role, or the zero value if it has none.
func NewestNamespace(dir, role string) (newest Namespace, err error) {
	var newestMillis uint64
	err = updateOffline(dir, func(s store.Store, _ *store.Batch) error {
		digests, err := digestsOf(s, scopedRoleName("", role))
		if err != nil {
			return err
		}
		for _, digest := range digests {
			err := scanResponses(s, Namespace(digest), nil, func(key, value []byte) error {
				if millis, _ := binary.Uvarint(value); millis > newestMillis && responsecache.Key(key) != responsecache.UntypedKey {
					newest, newestMillis = Namespace(digest), millis
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	return newest, err
}

func (n Namespace) responseKey(key []byte) []byte {
	return prefixResponses.key(slices.Concat(n[:], key))
}

// scanResponses visits the stored values of a namespace, except for the keys that one of the excluded namespaces has.
func scanResponses(s store.Store, namespace Namespace, excluded []Namespace, visit func(key, value []byte) error) (visitErr error) {
	prefix := namespace.responseKey(nil)
	err := s.Scan(prefix, store.PrefixEnd(prefix), func(key, value []byte) bool {
		key = key[len(prefix):]
		for _, other := range excluded {
			if _, found, err := s.Get(other.responseKey(key)); found || err != nil {
				visitErr = err
				return err == nil
			}
		}
		visitErr = visit(key, value)
		return visitErr == nil
	})
	return cmp.Or(err, visitErr)
}
