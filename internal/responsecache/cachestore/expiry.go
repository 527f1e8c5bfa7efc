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
	// Each step reads gcKeysPerStep responses and then waits for gcStepDelay, so ten million take less than two minutes.
	gcKeysPerStep = 1000
	gcStepDelay   = 10 * time.Millisecond
)

// expiryCollector reclaims the disk space of expired responses. Cached responses are grouped by role fingerprint, also
// called digest, which is a hash of the role's definition and files. Each fingerprint has its own maximum age. The
// collector scans the responses in small steps, so that it can run between the store's commits without delaying them.
type expiryCollector struct {
	store     store.Store
	resumeKey []byte // where the current scan continues; nil between scans
}

// step scans some responses, adds the deletion of the expired ones to b, and returns the delay until the next step.
func (c *expiryCollector) step(b *store.Batch, now time.Time) (time.Duration, error) {
	from, maxAge, err := c.nextRange()
	if err != nil || from == nil {
		c.resumeKey = nil
		return gcInterval, err
	}
	to := store.PrefixEnd(from[:1+digestBytes]) // a response's key starts with a prefix byte and the fingerprint
	c.resumeKey = to
	read := 0
	return gcStepDelay, c.store.Scan(from, to, func(key, value []byte) bool {
		if read == gcKeysPerStep {
			c.resumeKey = bytes.Clone(key)
			return false
		}
		read++
		_, fresh := decodeResponse(value, now, maxAge)
		if !fresh {
			b.Delete(key)
		}
		return true
	})
}

// nextRange returns the key at which the scan continues, and the maximum age of the responses there. It skips the
// fingerprints whose responses never expire, and returns nil when none is left. If several roles share a fingerprint,
// the longest age applies, and 0 means forever.
func (c *expiryCollector) nextRange() (from []byte, maxAge time.Duration, err error) {
	ages := make(map[string]time.Duration)
	// Each entry under prefixRoles has a key that ends in a fingerprint, and one role's maximum age as its value.
	roles := prefixRoles.key(nil)
	err = c.store.Scan(roles, store.PrefixEnd(roles), func(key, value []byte) bool {
		age, _ := binary.Uvarint(value)
		longest, seen := ages[string(digestOfRoleKey(key))]
		if !seen || age == 0 || longest != 0 && time.Duration(age) > longest {
			ages[string(digestOfRoleKey(key))] = time.Duration(age)
		}
		return true
	})
	for fingerprint, age := range ages {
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
