package cachestore

// An edit of `body` gives an endpoint a new fingerprint, although many of its requests may stay the same. The catalog of
// a run gives such versions one namespace. A shard has no catalog, so there the fingerprints of one role that differ only in
// that key are a family:
//
//  1. Each lookup names its family, and the server lists the fingerprint under that name, as it does under the role's.
//  2. A lookup that misses gets the newest response that the family has for its request.
//
// A response is stored only under the fingerprint that made the call, so every release finds, expires and deletes it there.

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"strings"
	"time"

	"weir/internal/base/varint"
	"weir/internal/state/store"
)

// familyNamePrefix keeps the name of a family apart from those of roles.
const familyNamePrefix = "\x00"

// familyName returns the name of the family of an opLookup, or "" if it has none.
func (m *message) familyName() string {
	if len(m.value) != digestBytes {
		return ""
	}
	return familyNamePrefix + string(m.value) + m.role
}

// digestsOf returns the fingerprints that a role or a family has used.
func digestsOf(s store.Store, name string) (digests [][]byte, err error) {
	prefix := roleKeyPrefix(name)
	err = s.Scan(prefix, store.PrefixEnd(prefix), func(key, _ []byte) bool {
		digests = append(digests, bytes.Clone(digestOfRoleKey(key)))
		return true
	})
	return digests, err
}

func readFromFamily(s store.Store, lookup message) (text []byte, found bool, _ error) {
	digests, err := digestsOf(s, lookup.familyName())
	var newestMillis uint64
	for _, digest := range digests {
		value, _, getErr := s.Get(Namespace(digest).responseKey(lookup.key[digestBytes:]))
		err = cmp.Or(err, getErr)
		if millis, _ := binary.Uvarint(value); millis > newestMillis {
			newestMillis = millis
			text, found = decodeResponse(value, time.Now(), lookup.maxAge)
		}
	}
	return text, found, err
}

// deleteResponse deletes the response for a cache key, and those of its families that would take its place.
func deleteResponse(s store.Store, b *store.Batch, key []byte) error {
	b.Delete(prefixResponses.key(key))
	var families []string
	prefix := prefixRoles.key(nil)
	err := s.Scan(prefix, store.PrefixEnd(prefix), func(roleKey, _ []byte) bool {
		r := varint.Reader{Rest: roleKey[len(prefix):]}
		if name := string(r.Bytes()); strings.HasPrefix(name, familyNamePrefix) && bytes.HasPrefix(key, r.Rest) {
			families = append(families, name)
		}
		return true
	})
	for _, family := range families {
		digests, scanErr := digestsOf(s, family)
		err = cmp.Or(err, scanErr)
		for _, digest := range digests {
			b.Delete(Namespace(digest).responseKey(key[digestBytes:]))
		}
	}
	return err
}
