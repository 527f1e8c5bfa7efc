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

// repeatersMax is the most keys of duplicates that a Set has in memory. They take about 7 MiB.
const repeatersMax = 200_000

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

// Set is the keys that have passed. One goroutine calls Tidy, and then for each transaction either Tidy, or Add and Flush.
type Set struct {
	within int64 // in microseconds; 0: lines have no time
	expiry expiry
	sieve  sieve

	// repeaters are keys that were found in the store. Without a time limit they stay there, so further duplicates need no read.
	repeaters map[Key]bool

	// What has passed since the last Flush, which the store does not show yet.
	fresh  map[place]passed
	places []place

	key, value []byte // used again
}

// NewSet returns a Set whose time limit is within, or that has none. Unless its input is endless, keys expire only at the end of that.
func NewSet(within time.Duration, endless bool) *Set {
	s := &Set{within: (within + time.Microsecond - 1).Microseconds(), fresh: make(map[place]passed), repeaters: make(map[Key]bool)}
	s.expiry = expiry{within: s.within, endless: endless}
	s.sieve.shrinks = within > 0
	return s
}

// Add reports whether a line of a source is the first with its key. t is its time in microseconds, or 0 without a time limit.
func (s *Set) Add(tx Tx, source uint64, key Key, t int64) (first bool, err error) {
	at, now := place{key: key}, int64(never)
	neighbours := []int64{0, -1, 1}
	if s.within > 0 {
		at.bucket = floorDiv(t, s.within)
		now = s.expiry.tick(source, t)
	} else {
		neighbours = neighbours[:1]
	}
	hash := hashOf(key.bytes())
	if !s.sieve.mayHave(hash) {
		neighbours = nil
	}
	for _, n := range neighbours {
		p, found, err := s.find(tx, place{at.bucket + n, key})
		if err != nil {
			return false, err
		}
		if found && (s.within == 0 || p.expires > now && max(t-p.time, p.time-t) < s.within) {
			return false, nil
		}
	}
	s.sieve.add(hash)
	s.fresh[at] = passed{t, s.expiry.of(t, now)}
	s.places = append(s.places, at)
	return true, nil
}

func (s *Set) find(tx Tx, at place) (p passed, found bool, err error) {
	if p, found = s.fresh[at]; found || s.repeaters[at.key] {
		return p, true, nil
	}
	value, found, err := tx.Get(s.keyOf(&at))
	if found && s.within == 0 {
		if len(s.repeaters) == repeatersMax {
			clear(s.repeaters)
		}
		s.repeaters[at.key] = true
	}
	if !found || s.within == 0 {
		return p, found, err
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
	slices.SortFunc(s.places, func(a, b place) int { // The store takes sorted keys much faster.
		return cmp.Or(cmp.Compare(a.bucket, b.bucket), bytes.Compare(a.key[:], b.key[:]))
	})
	expires := int64(never) // of the bucket
	for i := range s.places {
		at := &s.places[i]
		if s.within == 0 {
			tx.Set(s.keyOf(at), nil)
			continue
		}
		p := s.fresh[*at]
		s.value = appendNumbers(s.value[:0], p.time-at.bucket*s.within, p.expires-p.time)
		tx.Set(s.keyOf(at), s.value)
		expires = max(expires, p.expires)
		if i+1 == len(s.places) || s.places[i+1].bucket != at.bucket {
			if err := keepBucket(tx, at.bucket, expires); err != nil {
				return err
			}
			expires = never
		}
	}
	clear(s.fresh)
	s.places = s.places[:0]
	s.expiry.save(tx)
	return nil
}

// Tidy frees the keys that have expired, and does a piece of the work that spares Add reads. ended says that all input is there.
func (s *Set) Tidy(tx Tx, ended bool) error {
	if s.within > 0 {
		if err := s.expiry.tidy(tx, ended); err != nil {
			return err
		}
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
