package dedupe

// The user may add, change or remove the time limit of a step that has stored keys. Keys are stored in buckets whose
// length is that limit, so they are converted before the next line is checked:
//
//   - Each edit starts a new generation, which has its own range of bucket numbers in the store.
//   - Keys with times move to the buckets of the new generation, in several transactions. After a crash, the rest moves.
//   - Keys without times always lie in bucket 0, and have an empty value. They stay there when a limit is added. Their lines
//     came at some time before the edit, so they suppress every line up to one limit after the edit.

import (
	"bytes"
	"encoding/binary"
	"time"

	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
)

const (
	// bucketsPerGeneration is the size of a generation's range of bucket numbers. With the shortest limit, 1 ms, it covers
	// 17,000 years on either side of 1970.
	bucketsPerGeneration = 1 << 50
	// keysPerConversion is how many keys one transaction moves, which makes it about 3 MiB.
	keysPerConversion = 1 << 15
)

// keyLayout describes how the stored keys are arranged. All times are in microseconds.
type keyLayout struct {
	generation    int64
	timeLimit     int64 // the length of the generation's buckets; 0 if its keys have no times
	previousLimit int64 // the limit of the previous generation while some of its keys have yet to move; otherwise 0
	untimedUntil  int64 // the wall-clock time up to which keys were stored without times; 0 if none were
}

// bucketOffset returns what is added to the number of a bucket in the store.
func (l keyLayout) bucketOffset() int64 {
	if l.timeLimit == 0 {
		return 0
	}
	return l.generation * bucketsPerGeneration
}

// Convert does a bounded part of the work of adapting the stored keys to the Set's time limit. It must be called, in a
// transaction each, until it returns false, before any other method. firstWithin is the limit with which the store began.
func (s *Set) Convert(tx Tx, firstWithin time.Duration) (more bool, err error) {
	l := keyLayout{timeLimit: ceilMicroseconds(firstWithin)}
	if err := loadNumbers(tx, prefixLayout, &l.generation, &l.timeLimit, &l.previousLimit, &l.untimedUntil); err != nil {
		return false, err
	}
	switch {
	case l.previousLimit > 0:
		if err := s.moveKeys(tx, l); err != nil || s.nextKeyToMove != nil {
			return true, err
		}
		l.previousLimit = 0
	case l.timeLimit != s.timeLimit:
		if l.timeLimit == 0 {
			l.untimedUntil = time.Now().UnixMicro()
		}
		l.generation, l.previousLimit, l.timeLimit = l.generation+1, l.timeLimit, s.timeLimit
		tx.DeleteRange([]byte{prefixBucket}, []byte{prefixBucket + 1})
	default:
		s.untimedUntil, s.expiry.bucketOffset = l.untimedUntil, l.bucketOffset()
		return false, nil
	}
	tx.Set([]byte{prefixLayout}, appendVarints(nil, l.generation, l.timeLimit, l.previousLimit, l.untimedUntil))
	return true, nil
}

// moveKeys moves some keys from the previous generation to that of l. It sets nextKeyToMove, to nil if none remain. If
// several lines with one key now fall into the same bucket, the latest one stays.
func (s *Set) moveKeys(tx Tx, l keyLayout) error {
	oldOffset := (l.generation - 1) * bucketsPerGeneration
	from := s.nextKeyToMove
	if from == nil {
		from = appendBucketPrefix(nil, prefixSeen, oldOffset-bucketsPerGeneration/2)
	}
	s.nextKeyToMove = nil
	retention := (&expiryTracker{timeLimit: l.timeLimit}).expiryTime(0, 0)
	bucketExpiries := make(map[int64]int64)
	moved, damaged := 0, false
	err := tx.Scan(from, appendBucketPrefix(nil, prefixSeen, oldOffset+bucketsPerGeneration/2), func(key, value []byte) bool {
		numbers, _ := readVarints(nil, value)
		switch {
		case len(value) == 0:
			return true
		case len(numbers) != 2 || len(key) <= bucketPrefixBytes:
			damaged = true
			return false
		case moved == keysPerConversion:
			s.nextKeyToMove = bytes.Clone(key)
			return false
		}
		var bucket int64
		var newValue []byte
		if l.timeLimit > 0 {
			eventTime := (int64(binary.BigEndian.Uint64(key[1:])^1<<63)-oldOffset)*l.previousLimit + numbers[0]
			lifetime := max(numbers[1], retention)
			bucket = aggregate.FloorDiv(eventTime, l.timeLimit)
			newValue = appendVarints(nil, eventTime-bucket*l.timeLimit, lifetime)
			bucketExpiries[bucket] = max(bucketExpiries[bucket], eventTime+lifetime)
		}
		tx.Delete(key)
		tx.Set(append(appendBucketPrefix(nil, prefixSeen, bucket+l.bucketOffset()), key[bucketPrefixBytes:]...), newValue)
		moved++
		return true
	})
	if damaged {
		return operator.ErrDamaged
	}
	for bucket, expiresAt := range bucketExpiries {
		if err == nil {
			err = extendBucketExpiry(tx, bucket, expiresAt)
		}
	}
	return err
}

// hasUntimedKey reports whether e repeats a line that was forwarded before the time limit was added.
func (s *Set) hasUntimedKey(tx Tx, e *seenEntry) (found bool, err error) {
	if s.untimedUntil != 0 && e.eventTime < s.untimedUntil+s.timeLimit {
		_, found, err = tx.Get(append(appendBucketPrefix(nil, prefixSeen, 0), e.key.bytes()...))
	}
	return found, err
}

// loadNumbers decodes the entry whose key is the single byte prefix. It leaves dst unchanged if there is no such entry.
func loadNumbers(tx Tx, prefix byte, dst ...*int64) error {
	value, found, err := tx.Get([]byte{prefix})
	if !found {
		return err
	}
	numbers, _ := readVarints(nil, value)
	if len(numbers) != len(dst) {
		return operator.ErrDamaged
	}
	for i, n := range numbers {
		*dst[i] = n
	}
	return nil
}

func ceilMicroseconds(d time.Duration) int64 { return (d + time.Microsecond - 1).Microseconds() }
