// Package dedupe implements the dedupe step (step.go), which forwards only the first line with each key. It remembers
// the keys of the forwarded lines in a key-value store. The package starts no goroutines.
//
// With a time limit (the setting `within`), a line is a duplicate if an earlier line with the same key was forwarded,
// and their event times are less than the limit apart. Time is divided into buckets whose length is the limit. A key is
// therefore forwarded at most once per bucket, a line needs to be checked against only three buckets, and expired keys
// are deleted an entire bucket at a time (expiry.go). internal/state/operator/DESIGN.md describes the stored format.
package dedupe

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
)

// Each kind of entry in the store begins with its own prefix byte.
const (
	prefixBucket = 'b' // the time at which the last key of a time bucket expires
	prefixClock  = 'c' // how far event time has advanced in one partition of the input
	prefixExpiry = 'e' // which keys have been deleted, and which are next
	prefixLayout = 'l' // the keyLayout, if the time limit was ever edited
	prefixSeen   = 'k' // the key of a line that was forwarded
)

// bucketPrefixBytes is the size of the prefix byte and the bucket number, which precede a Key in the store.
const bucketPrefixBytes = 1 + 8

const (
	// maxCachedKeys is the most keys that a Set caches in memory between transactions. That many fill three quarters of a
	// 32 MiB hash table, which leaves space for the keys that the next transaction adds. With a time limit, entries are
	// larger, and half as many are cached.
	maxCachedKeys = 3 << 19
	// maxCachedKeysAfterEviction replaces maxCachedKeys once the cache has overflowed. From then on the store is read
	// too, and its own cache needs the memory.
	maxCachedKeysAfterEviction = maxCachedKeys / 4
)

// Tx is the subset of operator.Tx that a Set uses.
type Tx interface {
	Get(key []byte) (value []byte, found bool, err error)
	Scan(from, to []byte, yield func(key, value []byte) bool) error
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(from, to []byte)
}

// Key is the fixed-size form of a line's key. A short key is stored as its length and its text, so that increasing IDs
// are adjacent in the store. A longer key is stored as a marker byte and 184 bits of its SHA-256.
type Key [24]byte

// KeyOf returns the Key for the text of a key.
func KeyOf(text []byte) (k Key) {
	k[0] = byte(min(len(text), len(k)))
	if len(text) < len(k) {
		copy(k[1:], text)
	} else {
		sum := sha256.Sum256(text)
		copy(k[1:], sum[:])
	}
	return k
}

// bytes returns the Key without its padding.
func (k *Key) bytes() []byte { return k[:min(int(k[0])+1, len(k))] }

// bucketKey identifies a stored key within its time bucket. Without a time limit, the bucket is 0.
type bucketKey struct {
	bucket int64
	key    Key
}

// seenTimes holds the event time of a forwarded line, and the time at which its key expires. Both are microseconds
// since the Unix epoch.
type seenTimes struct{ eventTime, expiresAt int64 }

// seenEntry records a forwarded line.
type seenEntry struct {
	bucketKey
	seenTimes
}

// Set is the durable set of the keys whose first line was forwarded. With a time limit, a key suppresses only lines
// that are less than the limit away in event time. Keys are then stored in time buckets whose length is the limit, so a
// duplicate's original is in the same bucket or an adjacent one.
//
// The store is the source of truth, and three layers avoid most reads from it:
//
//  1. An in-memory cache has the hashes of recently added or read keys.
//  2. A Bloom filter (prefilter) identifies most new keys.
//  3. A temporary file (diskCache) has hashes that were evicted from memory.
//
// One goroutine uses a Set. It calls Convert, and then Maintain. After that, each transaction consists either of a call of
// Maintain, or of calls of Add followed by Flush.
type Set struct {
	timeLimit int64 // the time limit in microseconds; 0 if there is none
	expiry    expiryTracker
	prefilter keyPrefilter
	diskCache diskHashCache // hashes evicted from keyCache

	// The in-memory cache holds the keys that were added, or found in the store, since the last eviction. keyCache is
	// used without a time limit, and timedCache with one.
	keyCache   hashTable[struct{}]
	timedCache hashTable[seenTimes]
	// cacheComplete is set while the cache has every key in the store. Neither prefilter nor the store is read then.
	cacheComplete bool
	cacheLimit    int  // the most entries in keyCache between transactions; timedCache gets half
	initialized   bool // Maintain has been called

	unflushed []seenEntry // lines forwarded since the last Flush, which are not visible in the store yet

	untimedUntil  int64  // see keyLayout
	nextKeyToMove []byte // the store key at which Convert continues
	// mayHaveForgotten is set once a line has passed that is so old that an earlier line's key may have expired.
	mayHaveForgotten bool

	keyBuf, valueBuf []byte // reused across calls
}

// NewSet returns a Set with the time limit within, or without a limit if that is 0. If the input is unbounded, keys
// expire as event time advances. Otherwise they expire only when the input ends, and minRetainedLines have followed.
func NewSet(within time.Duration, unbounded bool) *Set {
	s := &Set{timeLimit: ceilMicroseconds(within), cacheLimit: maxCachedKeys}
	s.expiry = expiryTracker{timeLimit: s.timeLimit, unbounded: unbounded, deletedUpTo: negInfinity, markTime: negInfinity}
	s.prefilter.keysExpire = within > 0
	return s
}

// IsKnownDuplicate reports whether the caches alone prove that a line with this key is a duplicate. It always returns
// false with a time limit. It may be called concurrently, but not while any other method runs.
func (s *Set) IsKnownDuplicate(key Key) bool {
	if s.timeLimit > 0 {
		return false
	}
	h := hashKey(key.bytes())
	_, found := s.keyCache.get(h)
	return found || s.prefilter.mayContain(h.hi) && s.diskCache.contains(h) // the Bloom filter uses the high half of the hash
}

// Add records a line from the given partition of the input, and reports whether it is the first with its key. t is the
// line's event time in microseconds, or 0 without a time limit.
func (s *Set) Add(tx Tx, partition uint64, key Key, t int64) (first bool, err error) {
	e, h := seenEntry{bucketKey: bucketKey{key: key}}, hashKey(key.bytes())
	var duplicate bool
	if s.timeLimit == 0 {
		duplicate, err = s.hasKey(tx, &e.bucketKey, h)
	} else {
		partitionTime := s.expiry.observe(partition, t) // how far the partition's event time had advanced before this line
		e.bucket, e.seenTimes = aggregate.FloorDiv(t, s.timeLimit), seenTimes{t, s.expiry.expiryTime(t, partitionTime)}
		duplicate, err = s.hasKeyWithinLimit(tx, &e, h, partitionTime)
		if !duplicate && (t-s.timeLimit < s.expiry.deletedUpTo || s.expiry.expiryTime(t, t) <= partitionTime) {
			s.mayHaveForgotten = true
		}
	}
	if duplicate || err != nil {
		return false, err
	}
	if s.timeLimit == 0 {
		s.keyCache.put(h, struct{}{})
	} else {
		s.timedCache.put(h.inBucket(e.bucket), e.seenTimes)
	}
	s.prefilter.add(h.hi)
	s.unflushed = append(s.unflushed, e)
	return true, nil
}

// hasKey reports whether a line with the key was forwarded before. It is used without a time limit.
func (s *Set) hasKey(tx Tx, bk *bucketKey, h keyHash) (found bool, err error) {
	if _, found = s.keyCache.get(h); found || s.cacheComplete || !s.prefilter.mayContain(h.hi) {
		return found, nil
	}
	if _, found, err = tx.Get(s.storeKey(bk)); found {
		s.keyCache.put(h, struct{}{})
	}
	return found, err
}

// hasKeyWithinLimit reports whether an earlier line with the key of e was forwarded less than the time limit away from
// e, and its key has not expired by partitionTime, the current event time of e's partition.
func (s *Set) hasKeyWithinLimit(tx Tx, e *seenEntry, h keyHash, partitionTime int64) (bool, error) {
	isDuplicateOf := func(earlier seenTimes) bool {
		return earlier.expiresAt > partitionTime && max(e.eventTime-earlier.eventTime, earlier.eventTime-e.eventTime) < s.timeLimit
	}
	uncached := make([]int64, 0, 3)
	for _, bucket := range [...]int64{e.bucket, e.bucket - 1, e.bucket + 1} {
		switch earlier, found := s.timedCache.get(h.inBucket(bucket)); {
		case !found:
			uncached = append(uncached, bucket)
		case isDuplicateOf(earlier):
			return true, nil
		}
	}
	if s.cacheComplete || !s.prefilter.mayContain(h.hi) {
		return false, nil
	}
	for _, bucket := range uncached {
		earlier, found, err := s.loadSeenTimes(tx, &bucketKey{bucket, e.key})
		if err != nil {
			return false, err
		}
		if found && isDuplicateOf(earlier) {
			s.timedCache.put(h.inBucket(bucket), earlier)
			return true, nil
		}
	}
	return s.hasUntimedKey(tx, e)
}

// loadSeenTimes reads the times that are stored for a key in a bucket.
func (s *Set) loadSeenTimes(tx Tx, bk *bucketKey) (times seenTimes, found bool, err error) {
	value, found, err := tx.Get(s.storeKey(bk))
	if !found {
		return times, false, err
	}
	numbers, ok := readVarints(make([]int64, 0, 2), value)
	if !ok || len(numbers) != 2 {
		return times, false, operator.ErrDamaged
	}
	// The value has the event time relative to the start of its bucket, and the expiry relative to the event time.
	t := bk.bucket*s.timeLimit + numbers[0]
	return seenTimes{t, t + numbers[1]}, true, nil
}

// Flush writes the added keys to tx, and empties the in-memory cache if it is over its limit.
func (s *Set) Flush(tx Tx) error {
	// The store writes sorted keys much faster. If a key occurs twice in a bucket, the later expiry is written last.
	slices.SortFunc(s.unflushed, func(a, b seenEntry) int {
		if a.bucket != b.bucket {
			return cmp.Compare(a.bucket, b.bucket)
		}
		if order := bytes.Compare(a.key[:], b.key[:]); order != 0 {
			return order
		}
		return cmp.Compare(a.expiresAt, b.expiresAt)
	})
	bucketExpiresAt := int64(negInfinity)
	for i := range s.unflushed {
		e := &s.unflushed[i]
		if s.timeLimit == 0 {
			tx.Set(s.storeKey(&e.bucketKey), nil)
			continue
		}
		s.valueBuf = appendVarints(s.valueBuf[:0], e.eventTime-e.bucket*s.timeLimit, e.expiresAt-e.eventTime)
		tx.Set(s.storeKey(&e.bucketKey), s.valueBuf)
		bucketExpiresAt = max(bucketExpiresAt, e.expiresAt)
		if i+1 == len(s.unflushed) || s.unflushed[i+1].bucket != e.bucket {
			if err := extendBucketExpiry(tx, e.bucket, bucketExpiresAt); err != nil {
				return err
			}
			bucketExpiresAt = negInfinity
		}
	}
	s.unflushed = s.unflushed[:0]
	evictedKeys := s.keyCache.clearIfLargerThan(s.cacheLimit)
	evictedTimes := s.timedCache.clearIfLargerThan(s.cacheLimit / 2)
	s.diskCache.add(evictedKeys)
	if len(evictedKeys)+len(evictedTimes) > 0 {
		s.cacheComplete, s.cacheLimit = false, min(s.cacheLimit, maxCachedKeysAfterEviction)
	}
	s.expiry.save(tx)
	return nil
}

// Maintain deletes expired keys, and does a bounded amount of work on building the Bloom filter. inputEnded reports that
// all input has arrived.
func (s *Set) Maintain(tx Tx, inputEnded bool) error {
	if !s.initialized {
		s.initialized, s.cacheComplete = true, true
		// The cache starts empty, so it is complete only if the store has no keys either.
		err := tx.Scan([]byte{prefixSeen}, []byte{prefixSeen + 1}, func(_, _ []byte) bool {
			s.cacheComplete = false
			return false
		})
		if err != nil {
			return err
		}
	}
	if s.timeLimit > 0 {
		if err := s.expiry.deleteExpiredIfDue(tx, inputEnded); err != nil {
			return err
		}
	}
	if s.cacheComplete {
		// The Bloom filter is not needed yet. Once it is, continueBuild fills it by scanning the store, and scans more in
		// one call the more keys were added since the last. Reset that count, so that the first call stays short.
		s.prefilter.keysAddedSinceScan = 0
		return nil
	}
	return s.prefilter.continueBuild(tx)
}

// storeKey returns the store key for bk. It is valid until the next call.
func (s *Set) storeKey(bk *bucketKey) []byte {
	s.keyBuf = append(appendBucketPrefix(s.keyBuf[:0], prefixSeen, bk.bucket+s.expiry.bucketOffset), bk.key.bytes()...)
	return s.keyBuf
}

// appendBucketPrefix appends a prefix byte and a bucket number, encoded so that keys sort by bucket.
func appendBucketPrefix(dst []byte, prefix byte, bucket int64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, prefix), uint64(bucket)^1<<63)
}

func appendVarints(dst []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		dst = binary.AppendVarint(dst, n)
	}
	return dst
}

// readVarints decodes the output of appendVarints, and appends the numbers to dst.
func readVarints(dst []int64, value []byte) (numbers []int64, ok bool) {
	for len(value) > 0 {
		n, size := binary.Varint(value)
		if size <= 0 {
			return nil, false
		}
		dst = append(dst, n)
		value = value[size:]
	}
	return dst, true
}
