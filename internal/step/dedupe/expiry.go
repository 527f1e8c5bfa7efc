package dedupe

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/eventclock"
)

const (
	// negInfinity is earlier than all times.
	negInfinity = math.MinInt64
	// prefixSkewFilter is the first byte of the store key of a partition's skew filter. That filter ignores timestamps that
	// lie implausibly far in the future, as from a machine whose clock is wrong.
	prefixSkewFilter = 'v'
	// linesPerSample is the size of a sample: a group of consecutive lines of one partition, whose median time advances that
	// partition's clock. Because of the median, a few wrong timestamps expire nothing, even if they are not in the future
	// and so pass the skew filter.
	linesPerSample = eventclock.SampleSize
	// minOutOfOrderTolerance is how far, at least, a duplicate may lag behind the other lines of its partition and
	// still be detected.
	minOutOfOrderTolerance = 10 * time.Minute
	// dormantAfterLines is the number of lines from other partitions after which the clock of a partition that has not
	// completed a sample is dropped. A key is deleted only when it has expired by all clocks, so a removed partition would
	// otherwise keep all later keys on disk forever. The number is far more than a tap reads ahead.
	dormantAfterLines = 1 << 24
	// linesBetweenDeletions limits how often expired keys are deleted, because each range deletion slows down the store's
	// reads for a while.
	linesBetweenDeletions = 1024
	// minRetainedLines is how many lines of bounded input must follow a key before it may expire. A later run may read files
	// of the same period, and should give the result that one run over all files would give.
	minRetainedLines = 10_000_000
)

// partitionClock tracks the event time of one partition. It depends only on the lines of that partition.
type partitionClock struct {
	maxMedian int64 // the greatest median of any complete sample
	// now is the time by which keys expire. For unbounded input it equals maxMedian. For bounded input it advances only
	// when the input ends, and at most to expiryTracker.markTime.
	now               int64
	linesAtLastSample int64                 // the value of expiryTracker.lineCount when the last sample was completed
	sample            []int64               // the times in the current, incomplete sample
	skewFilter        eventclock.SkewFilter // keeps implausible future times out of the sample
	dirty             bool                  // modified since it was last saved
}

// expiryTracker expires the keys of a dedupe step with a time limit. It uses event time, with one clock per partition.
//
// When a line is checked, a key counts as expired if it has expired by the clock of that line's own partition. The key
// is deleted from the store only when it has expired by all clocks. Results therefore depend neither on the relative
// speed of the partitions, nor on when deletion runs.
type expiryTracker struct {
	timeLimit           int64                      // a line is a duplicate only within this event time of the first line with its key, in microseconds
	unbounded           bool                       // the input never ends
	clocks              map[uint64]*partitionClock // by partition ID; nil until loaded
	lineCount           int64                      // lines seen, over all partitions
	futureCutoff        int64                      // later times are in the future; updated by deleteExpiredIfDue
	linesAtLastDeletion int64
	bucketOffset        int64 // see keyLayout.bucketOffset
	deletedUpTo         int64 // no deleted key had a later event time
	// markLines and markTime are lineCount and the time of the fastest clock at the end of an earlier run over bounded input.
	// The clocks advance to markTime once minRetainedLines more lines have arrived.
	markLines, markTime int64
}

// expiryTime returns when a key expires. t is the event time of its first line, and now is the time of the partition's
// clock when that line arrives. The retention counts from the later of the two, so that a line that arrives late is
// remembered for as long as any other. It consists of the time limit, plus a margin for duplicates that arrive out of
// order.
func (e *expiryTracker) expiryTime(t, now int64) int64 {
	return max(t, now) + e.timeLimit + max(e.timeLimit, minOutOfOrderTolerance.Microseconds())
}

// observe records the time of a line in its partition's clock, and returns the clock's time before that line.
func (e *expiryTracker) observe(partition uint64, t int64) (now int64) {
	c := e.clocks[partition]
	if c == nil {
		c = &partitionClock{maxMedian: negInfinity, now: negInfinity, linesAtLastSample: e.lineCount}
		e.clocks[partition] = c
	}
	now = c.now
	e.lineCount++
	c.dirty = true
	if c.skewFilter.Accept(t, e.futureCutoff) {
		c.sample = append(c.sample, t)
	}
	if len(c.sample) >= linesPerSample {
		slices.Sort(c.sample)
		c.maxMedian = max(c.maxMedian, c.sample[linesPerSample/2])
		c.sample = c.sample[:0]
		c.linesAtLastSample = e.lineCount
	}
	if e.unbounded {
		c.now = c.maxMedian
	}
	return now
}

func clockKey(partition uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefixClock}, partition)
}

func skewFilterKey(partition uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{prefixSkewFilter}, partition)
}

func (e *expiryTracker) save(tx Tx) {
	for partition, c := range e.clocks {
		if c.dirty {
			tx.Set(clockKey(partition), appendVarints(appendVarints(nil, c.maxMedian, c.now, c.linesAtLastSample), c.sample...))
			tx.Set(skewFilterKey(partition), c.skewFilter.Append(nil))
			c.dirty = false
		}
	}
}

func (e *expiryTracker) load(tx Tx) error {
	e.clocks = make(map[uint64]*partitionClock)
	var decodeErr error
	err := tx.Scan([]byte{prefixClock}, []byte{prefixClock + 1}, func(key, value []byte) bool {
		fields, ok := readVarints(nil, value)
		if !ok || len(fields) < 3 || len(key) != 1+8 {
			decodeErr = operator.ErrDamaged
			return false
		}
		e.clocks[binary.BigEndian.Uint64(key[1:])] = &partitionClock{maxMedian: fields[0], now: fields[1], linesAtLastSample: fields[2], sample: fields[3:]}
		e.lineCount = max(e.lineCount, fields[2])
		return true
	})
	if err != nil || decodeErr != nil {
		return cmp.Or(err, decodeErr)
	}
	if err := e.loadSkewFilters(tx); err != nil {
		return err
	}
	return loadNumbers(tx, prefixExpiry, &e.deletedUpTo, &e.markLines, &e.markTime)
}

// loadSkewFilters loads the skew filter of each clock. Release 0.4.0 did not store them, so they may be absent.
func (e *expiryTracker) loadSkewFilters(tx Tx) error {
	for partition, c := range e.clocks {
		value, _, err := tx.Get(skewFilterKey(partition))
		if err != nil {
			return err
		}
		var ok bool
		c.skewFilter, ok = eventclock.DecodeSkewFilter(value)
		if !ok {
			return operator.ErrDamaged
		}
	}
	return nil
}

// deleteExpiredIfDue deletes expired keys if enough lines have been processed since it last did or, for bounded input,
// if the input has ended. It also loads the clocks on its first call.
func (e *expiryTracker) deleteExpiredIfDue(tx Tx, inputEnded bool) error {
	e.futureCutoff = eventclock.FutureCutoff(time.Now())
	if e.clocks == nil {
		if err := e.load(tx); err != nil {
			return err
		}
	}
	due := e.unbounded && e.lineCount-e.linesAtLastDeletion >= linesBetweenDeletions || inputEnded && e.lineCount > e.linesAtLastDeletion
	if !due || !e.unbounded && e.lineCount-e.markLines < minRetainedLines {
		return nil
	}
	e.linesAtLastDeletion = e.lineCount
	var clockTimes []int64
	fastestClock := int64(negInfinity)
	for partition, c := range e.clocks {
		if e.lineCount-c.linesAtLastSample > dormantAfterLines {
			tx.Delete(clockKey(partition))
			tx.Delete(skewFilterKey(partition))
			delete(e.clocks, partition)
			continue
		}
		c.dirty = c.now != c.maxMedian
		if e.unbounded {
			c.now = c.maxMedian
		} else {
			c.now = max(c.now, min(c.maxMedian, e.markTime))
		}
		fastestClock = max(fastestClock, c.maxMedian)
		clockTimes = append(clockTimes, c.now)
	}
	e.save(tx)
	if len(clockTimes) == 0 {
		return nil
	}
	err := e.deleteExpiredBuckets(tx, slices.Min(clockTimes))
	e.markLines, e.markTime = e.lineCount, fastestClock
	tx.Set([]byte{prefixExpiry}, appendVarints(nil, e.deletedUpTo, e.markLines, e.markTime))
	return err
}

// deleteExpiredBuckets deletes the buckets whose keys have all expired at time now. Event time is divided into numbered
// buckets, each as long as the time limit. The store holds a bucket's keys under prefixSeen and the bucket's number, and
// the time at which the last of them expires under prefixBucket and that number. Adjacent buckets are deleted as one
// range.
func (e *expiryTracker) deleteExpiredBuckets(tx Tx, now int64) error {
	var from, to int64 // the pending range of buckets to delete
	deleteRange := func() {
		if from < to {
			tx.DeleteRange(appendBucketPrefix(nil, prefixSeen, from+e.bucketOffset), appendBucketPrefix(nil, prefixSeen, to+e.bucketOffset))
			tx.DeleteRange(appendBucketPrefix(nil, prefixBucket, from), appendBucketPrefix(nil, prefixBucket, to))
		}
		from = to
	}
	defer deleteRange()
	// expiryTime(0, 0) is the shortest time for which a key is retained. A bucket that starts less than that long before now
	// cannot have expired, so the scan stops there.
	firstUnexpired := aggregate.FloorDiv(max(now, negInfinity/2)-e.expiryTime(0, 0), e.timeLimit) + 1
	return tx.Scan([]byte{prefixBucket}, appendBucketPrefix(nil, prefixBucket, firstUnexpired), func(key, value []byte) bool {
		expires, _ := binary.Varint(value)
		if expires > now || len(key) != bucketPrefixBytes {
			deleteRange()
			return true
		}
		bucket := int64(binary.BigEndian.Uint64(key[1:]) ^ 1<<63) // the sign bit is stored flipped, so that negative numbers sort first
		if from == to {
			from = bucket
		}
		to = bucket + 1
		e.deletedUpTo = max(e.deletedUpTo, min(to*e.timeLimit, expires-e.expiryTime(0, 0)))
		return true
	})
}

// extendBucketExpiry raises the stored expiry time of a bucket to at least expiresAt.
func extendBucketExpiry(tx Tx, bucket, expiresAt int64) error {
	key := appendBucketPrefix(nil, prefixBucket, bucket)
	value, found, err := tx.Get(key)
	if previous, _ := binary.Varint(value); !found || previous < expiresAt {
		tx.Set(key, appendVarints(nil, expiresAt))
	}
	return err
}
