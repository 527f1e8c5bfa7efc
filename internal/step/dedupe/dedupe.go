// Package dedupe is the step dedupe (step.go), which remembers the keys that have passed. It starts no goroutine.
//
// With a time limit, a line is a duplicate if an earlier line with its key has passed, and their times are less than the limit apart.
// Time is divided into buckets as long as the limit. So a key passes at most once in each, a line is compared with three, and a bucket
// is freed as a whole (expiry.go). internal/state/operator/DESIGN.md has the stored format.
package dedupe

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/state/operator"
)

// The first bytes of the keys in the store.
const (
	keyBucket = 'b'
	keyClock  = 'c'
	keyPassed = 'k'
)

// bucketBytes is the size of what precedes a Key in the store.
const bucketBytes = 1 + 8

const (
	// keysMax is how many keys a Set keeps in memory between two transactions. They fill three quarters of a table of 32 MiB, which
	// leaves room for the next transaction. With times, half as many do.
	keysMax = 3 << 19
	// recentMax takes its place once there were more. The cache of the store then needs the memory.
	recentMax = keysMax / 4
)

// Tx is the part of an operator.Tx that a Set uses.
type Tx interface {
	Get(key []byte) (value []byte, found bool, err error)
	Scan(from, to []byte, yield func(key, value []byte) bool) error
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(from, to []byte)
}

// Key stands for the key of a line. A short one is its length and its text, so that rising IDs are neighbours in the store. A longer one
// is a mark and 184 bits of its SHA-256.
type Key [24]byte

// KeyOf returns the Key for a text.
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

// place is where a line that has passed is remembered.
type place struct {
	bucket int64
	key    Key
}

// passed is what is remembered of that line. Times are in microseconds since 1970.
type passed struct{ time, expires int64 }

// entry is a line that has passed.
type entry struct {
	place
	passed
}

// Set is the keys that have passed. One goroutine calls Tidy, and then for each transaction either Tidy, or Add and Flush.
type Set struct {
	within int64 // in microseconds; 0: lines have no time
	expiry expiry
	sieve  sieve
	spill  spill // It caches the sums that were evicted from keys.

	// One of these has what was added or found in the store since it was last emptied, depending on the time limit.
	keys  table[struct{}]
	times table[passed]
	// complete says that it has all that the store has. Then neither the sieve nor the store is asked.
	complete bool
	most     int  // Between two transactions it has at most so many keys, or half as many times.
	opened   bool // Tidy has been called.

	fresh []entry // It has passed since the last Flush, so the store does not show it yet.

	key, value []byte // used again
}

// NewSet returns a Set whose time limit is within, or that has none. Unless its input is endless, keys expire only at the end of that.
func NewSet(within time.Duration, endless bool) *Set {
	s := &Set{within: (within + time.Microsecond - 1).Microseconds(), most: keysMax}
	s.expiry = expiry{within: s.within, endless: endless}
	s.sieve.shrinks = within > 0
	return s
}

// IsKnownDuplicate reports whether it is known without the store that any further line with a key is a duplicate. Many goroutines may call it at
// once, while no other method runs.
func (s *Set) IsKnownDuplicate(key Key) bool {
	if s.within > 0 {
		return false
	}
	h := sumOf(key.bytes())
	_, found := s.keys.get(h)
	return found || s.sieve.mayHave(h.hi) && s.spill.has(h)
}

// Add reports whether a line of a source is the first with its key. t is its time in microseconds, or 0 without a time limit.
func (s *Set) Add(tx Tx, source uint64, key Key, t int64) (first bool, err error) {
	e, h := entry{place: place{key: key}}, sumOf(key.bytes())
	var repeats bool
	if s.within == 0 {
		repeats, err = s.hasKey(tx, &e.place, h)
	} else {
		now := s.expiry.tick(source, t)
		e.bucket, e.passed = floorDiv(t, s.within), passed{t, s.expiry.of(t, now)}
		repeats, err = s.hasNear(tx, &e, h, now)
	}
	if repeats || err != nil {
		return false, err
	}
	if s.within == 0 {
		s.keys.put(h, struct{}{})
	} else {
		s.times.put(h.in(e.bucket), e.passed)
	}
	s.sieve.add(h.hi)
	s.fresh = append(s.fresh, e)
	return true, nil
}

// hasKey reports whether a line with a key has passed.
func (s *Set) hasKey(tx Tx, at *place, h sum) (found bool, err error) {
	if _, found = s.keys.get(h); found || s.complete || !s.sieve.mayHave(h.hi) {
		return found, nil
	}
	if _, found, err = tx.Get(s.keyOf(at)); found {
		s.keys.put(h, struct{}{})
	}
	return found, err
}

// hasNear reports whether a line with the key of e has passed close to its time, and has not expired by now.
func (s *Set) hasNear(tx Tx, e *entry, h sum, now int64) (bool, error) {
	near := func(p passed) bool { return p.expires > now && max(e.time-p.time, p.time-e.time) < s.within }
	unknown := make([]int64, 0, 3)
	for _, bucket := range [...]int64{e.bucket, e.bucket - 1, e.bucket + 1} {
		switch p, found := s.times.get(h.in(bucket)); {
		case !found:
			unknown = append(unknown, bucket)
		case near(p):
			return true, nil
		}
	}
	if s.complete || !s.sieve.mayHave(h.hi) {
		return false, nil
	}
	for _, bucket := range unknown {
		p, found, err := s.read(tx, &place{bucket, e.key})
		if err != nil {
			return false, err
		}
		if found && near(p) {
			s.times.put(h.in(bucket), p)
			return true, nil
		}
	}
	return false, nil
}

// read returns what the store has of a line with a time.
func (s *Set) read(tx Tx, at *place) (p passed, found bool, err error) {
	value, found, err := tx.Get(s.keyOf(at))
	if !found {
		return p, false, err
	}
	numbers, ok := readNumbers(make([]int64, 0, 2), value)
	if !ok || len(numbers) != 2 {
		return p, false, operator.ErrDamaged
	}
	t := at.bucket*s.within + numbers[0]
	return passed{t, t + numbers[1]}, true, nil
}

// Flush writes what was added.
func (s *Set) Flush(tx Tx) error {
	slices.SortFunc(s.fresh, func(a, b entry) int { // The store takes sorted keys much faster. Of two in one place, the later expires later.
		if a.bucket != b.bucket {
			return cmp.Compare(a.bucket, b.bucket)
		}
		if order := bytes.Compare(a.key[:], b.key[:]); order != 0 {
			return order
		}
		return cmp.Compare(a.expires, b.expires)
	})
	expires := int64(never) // of the bucket
	for i := range s.fresh {
		e := &s.fresh[i]
		if s.within == 0 {
			tx.Set(s.keyOf(&e.place), nil)
			continue
		}
		s.value = appendNumbers(s.value[:0], e.time-e.bucket*s.within, e.expires-e.time)
		tx.Set(s.keyOf(&e.place), s.value)
		expires = max(expires, e.expires)
		if i+1 == len(s.fresh) || s.fresh[i+1].bucket != e.bucket {
			if err := keepBucket(tx, e.bucket, expires); err != nil {
				return err
			}
			expires = never
		}
	}
	s.fresh = s.fresh[:0]
	keys := s.keys.trim(s.most)
	times := s.times.trim(s.most / 2)
	s.spill.add(keys)
	if len(keys)+len(times) > 0 {
		s.complete, s.most = false, min(s.most, recentMax)
	}
	s.expiry.save(tx)
	return nil
}

// Maintain frees the keys that have expired, and does a piece of the work that spares Add reads. ended says that all input is there.
func (s *Set) Maintain(tx Tx, ended bool) error {
	if !s.opened {
		s.opened, s.complete = true, true
		err := tx.Scan([]byte{keyPassed}, []byte{keyPassed + 1}, func(_, _ []byte) bool {
			s.complete = false
			return false
		})
		if err != nil {
			return err
		}
	}
	if s.within > 0 {
		if err := s.expiry.tidy(tx, ended); err != nil {
			return err
		}
	}
	if s.complete {
		s.sieve.added = 0
		return nil
	}
	return s.sieve.build(tx)
}

// keyOf returns the key of a place in the store. It is lent until the next call.
func (s *Set) keyOf(at *place) []byte {
	s.key = append(appendBucket(s.key[:0], keyPassed, at.bucket), at.key.bytes()...)
	return s.key
}

// appendBucket appends the start of a key, which sorts by the bucket.
func appendBucket(dst []byte, kind byte, bucket int64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, kind), uint64(bucket)^1<<63)
}

func floorDiv(a, b int64) int64 {
	if a%b < 0 {
		return a/b - 1
	}
	return a / b
}

func appendNumbers(dst []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		dst = binary.AppendVarint(dst, n)
	}
	return dst
}

// readNumbers appends to dst the numbers that appendNumbers has written.
func readNumbers(dst []int64, value []byte) (numbers []int64, ok bool) {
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
