package cachestore

import (
	"bytes"
	"encoding/binary"
	"time"

	"weir/internal/state/store"
)

const (
	// gcInterval is the time between two garbage collection scans. Responses still expire on time, because every read
	// checks their age.
	gcInterval = time.Hour
	// A scan is divided into short steps. Each reads gcKeysPerStep responses, and is followed by a pause of gcStepDelay. Ten
	// million responses thus take less than two minutes.
	gcKeysPerStep = 1000
	gcStepDelay   = 10 * time.Millisecond
)

// expiryCollector reclaims the disk space of expired responses. The key of a cached response consists of a prefix byte, the
// fingerprint of its role, and the rest. A fingerprint, which some identifiers call a digest, is a hash of the role's
// definition and files, and each has its own maximum age. The collector scans the responses a few at a time, so that it can
// run between the store's commits without delaying them.
type expiryCollector struct {
	store     store.Store
	resumeKey []byte // where the current scan continues; nil between scans
}

// step continues the scan for up to gcKeysPerStep responses, and adds the deletion of the expired ones to b. It returns how
// long to wait before the next call.
func (c *expiryCollector) step(b *store.Batch, now time.Time) (time.Duration, error) {
	from, maxAge, err := c.nextScanStart()
	if err != nil || from == nil {
		c.resumeKey = nil
		return gcInterval, err
	}
	to := store.PrefixEnd(from[:1+digestBytes]) // the end of the responses with this fingerprint
	c.resumeKey = to
	scanned := 0
	return gcStepDelay, c.store.Scan(from, to, func(key, value []byte) bool {
		if scanned == gcKeysPerStep {
			c.resumeKey = bytes.Clone(key)
			return false
		}
		scanned++
		_, fresh := decodeResponse(value, now, maxAge)
		if !fresh {
			b.Delete(key)
		}
		return true
	})
}

// nextScanStart returns the key at which the scan continues, and the maximum age of the responses with that key's
// fingerprint. It skips the fingerprints whose responses never expire, and returns nil when none is left. If several roles
// share a fingerprint, the longest age applies, and 0 means forever.
func (c *expiryCollector) nextScanStart() (from []byte, maxAge time.Duration, err error) {
	maxAges := make(map[string]time.Duration)
	// Besides responses, the store has an entry for each role, under prefixRoles. Its key ends in the role's fingerprint, and its
	// value is the maximum age of the role's responses.
	rolesPrefix := prefixRoles.key(nil)
	err = c.store.Scan(rolesPrefix, store.PrefixEnd(rolesPrefix), func(key, value []byte) bool {
		age, _ := binary.Uvarint(value)
		longest, seen := maxAges[string(digestOfRoleKey(key))]
		if !seen || age == 0 || longest != 0 && time.Duration(age) > longest {
			maxAges[string(digestOfRoleKey(key))] = time.Duration(age)
		}
		return true
	})
	for fingerprint, age := range maxAges {
		start := prefixResponses.key([]byte(fingerprint))
		if bytes.HasPrefix(c.resumeKey, start) {
			start = c.resumeKey
		}
		if age > 0 && bytes.Compare(start, c.resumeKey) >= 0 && (from == nil || bytes.Compare(start, from) < 0) {
			from, maxAge = start, age
		}
	}
	return from, maxAge, err
}
