package dedupe

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"weir/internal/state/operator"
	"weir/internal/step/eventclock"
)

const (
	// never is before all times.
	never = math.MinInt64
	// keyVote is the first byte of the key of a partition's eventclock.SkewFilter in the store.
	keyVote = 'v'
	// roundLines is how many lines move a clock, by their median. So a few wrong times expire nothing, even if they are in the past.
	roundLines = eventclock.SampleSize
	// disorderMin is the least time by which a duplicate may be behind the other lines of its partition, and still be found.
	disorderMin = 10 * time.Minute
	// dormantLines is after how many lines of other partitions one that has finished no round stops holding back the freeing. It is far
	// more than a tap reads ahead, and bounds what a partition that is gone costs on disk.
	dormantLines = 1 << 24
	// sweepLines is how many lines there are between two sweeps, since each deleted range slows the store's reads for a while.
	sweepLines = 1024
)

// timeline is the clock of one partition. It follows from the lines of that partition alone.
type timeline struct {
	reached int64                 // the greatest median of a round
	now     int64                 // by which keys expire: reached, or its value at the last end of an input that ends
	line    int64                 // expiry.lines when the last round ended
	round   []int64               // the times of the present round
	vote    eventclock.SkewFilter // says which times a round takes
	changed bool                  // since it was saved
}

// expiry decides when keys are forgotten. For a line, a key has expired if it has by the clock of the line's own partition. It is
// deleted only when it has by all clocks. So neither the pace of the partitions nor the time of a sweep changes a result.
type expiry struct {
	within  int64
	endless bool
	clocks  map[uint64]*timeline // by source; nil: they are not loaded
	lines   int64                // of all partitions
	present int64                // as of the last tidy: a later time is ahead of the wall clock
	swept   int64                // lines at the last sweep
}

// of returns when a key expires that passes with the time t. A line from the past is remembered as long as any other.
func (e *expiry) of(t, now int64) int64 {
	return max(t, now) + e.within + max(e.within, disorderMin.Microseconds())
}

// tick returns the time of a partition before a line, and counts that line.
func (e *expiry) tick(source uint64, t int64) (now int64) {
	c := e.clocks[source]
	if c == nil {
		c = &timeline{reached: never, now: never, line: e.lines}
		e.clocks[source] = c
	}
	now = c.now
	e.lines++
	c.changed = true
	if c.vote.Accept(t, e.present) {
		c.round = append(c.round, t)
	}
	if len(c.round) >= roundLines {
		slices.Sort(c.round)
		c.reached = max(c.reached, c.round[roundLines/2])
		c.round = c.round[:0]
		c.line = e.lines
	}
	if e.endless {
		c.now = c.reached
	}
	return now
}

func clockKey(source uint64) []byte { return binary.BigEndian.AppendUint64([]byte{keyClock}, source) }

func voteKey(source uint64) []byte { return binary.BigEndian.AppendUint64([]byte{keyVote}, source) }

func (e *expiry) save(tx Tx) {
	for source, c := range e.clocks {
		if c.changed {
			tx.Set(clockKey(source), appendNumbers(appendNumbers(nil, c.reached, c.now, c.line), c.round...))
			tx.Set(voteKey(source), c.vote.Append(nil))
			c.changed = false
		}
	}
}

func (e *expiry) load(tx Tx) error {
	e.clocks = make(map[uint64]*timeline)
	var damaged error
	err := tx.Scan([]byte{keyClock}, []byte{keyClock + 1}, func(key, value []byte) bool {
		n, ok := readNumbers(nil, value)
		if !ok || len(n) < 3 || len(key) != 1+8 {
			damaged = operator.ErrDamaged
			return false
		}
		e.clocks[binary.BigEndian.Uint64(key[1:])] = &timeline{reached: n[0], now: n[1], line: n[2], round: n[3:]}
		e.lines = max(e.lines, n[2])
		return true
	})
	if err != nil || damaged != nil {
		return cmp.Or(err, damaged)
	}
	return e.loadVotes(tx)
}

// loadVotes reads the vote of each clock. Release 0.4.0 stored none.
func (e *expiry) loadVotes(tx Tx) error {
	for source, c := range e.clocks {
		value, _, err := tx.Get(voteKey(source))
		if err != nil {
			return err
		}
		var ok bool
		c.vote, ok = eventclock.DecodeSkewFilter(value)
		if !ok {
			return operator.ErrDamaged
		}
	}
	return nil
}

// tidy frees what has expired, if a sweep is due.
func (e *expiry) tidy(tx Tx, ended bool) error {
	e.present = eventclock.FutureCutoff(time.Now())
	if e.clocks == nil {
		if err := e.load(tx); err != nil {
			return err
		}
	}
	due := e.endless && e.lines-e.swept >= sweepLines || ended && e.lines > e.swept
	if !due {
		return nil
	}
	e.swept = e.lines
	var times []int64
	for source, c := range e.clocks {
		if e.lines-c.line > dormantLines {
			tx.Delete(clockKey(source))
			tx.Delete(voteKey(source))
			delete(e.clocks, source)
			continue
		}
		c.changed = c.now != c.reached
		c.now = c.reached
		times = append(times, c.now)
	}
	e.save(tx)
	if len(times) == 0 {
		return nil
	}
	return e.sweep(tx, slices.Min(times))
}

// sweep deletes the buckets whose keys have all expired by now. Neighbours go in one range.
func (e *expiry) sweep(tx Tx, now int64) error {
	var from, to int64 // the buckets to delete
	remove := func() {
		if from < to {
			tx.DeleteRange(appendBucket(nil, keyPassed, from), appendBucket(nil, keyPassed, to))
			tx.DeleteRange(appendBucket(nil, keyBucket, from), appendBucket(nil, keyBucket, to))
		}
		from = to
	}
	defer remove()
	// No later bucket can have expired.
	end := floorDiv(max(now, never/2)-e.of(0, 0), e.within) + 1
	return tx.Scan([]byte{keyBucket}, appendBucket(nil, keyBucket, end), func(key, value []byte) bool {
		if expires, _ := binary.Varint(value); expires > now || len(key) != bucketBytes {
			remove()
			return true
		}
		bucket := int64(binary.BigEndian.Uint64(key[1:]) ^ 1<<63)
		if from == to {
			from = bucket
		}
		to = bucket + 1
		return true
	})
}

// keepBucket notes that a bucket has a key that expires at some time.
func keepBucket(tx Tx, bucket, expires int64) error {
	key := appendBucket(nil, keyBucket, bucket)
	value, found, err := tx.Get(key)
	if before, _ := binary.Varint(value); !found || before < expires {
		tx.Set(key, appendNumbers(nil, expires))
	}
	return err
}
