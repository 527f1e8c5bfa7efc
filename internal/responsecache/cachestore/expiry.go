package cachestore

import (
	"bytes"
	"encoding/binary"
	"time"

	"weir/internal/state/store"
)

const (
	// sweepEvery is the time between two sweeps. An answer expires on time all the same, since each read looks at its age.
	sweepEvery = time.Hour
	// A sweep reads sweepKeys answers and then waits for sweepPause, so ten million take under two minutes.
	sweepKeys  = 1000
	sweepPause = 10 * time.Millisecond
)

// expiry frees the room of expired answers.
type expiry struct {
	store store.Store
	next  []byte // The sweep goes on at this key. It is nil between two sweeps.
}

// step adds the removal of some answers to b, and returns the time until the next step.
func (e *expiry) step(b *store.Batch, now time.Time) (time.Duration, error) {
	from, maxAge, err := e.nextRange()
	if err != nil || from == nil {
		e.next = nil
		return sweepEvery, err
	}
	to := store.PrefixEnd(from[:1+deciderBytes])
	e.next = to
	read := 0
	return sweepPause, e.store.Scan(from, to, func(key, value []byte) bool {
		if read == sweepKeys {
			e.next = bytes.Clone(key)
			return false
		}
		read++
		_, fresh := unstamp(value, now, maxAge)
		if !fresh {
			b.Delete(key)
		}
		return true
	})
}

// nextRange returns the least key from next on whose decider lets answers expire, or nil. Of several roles, the most patient counts.
func (e *expiry) nextRange() (from []byte, maxAge time.Duration, err error) {
	ages := make(map[string]time.Duration)
	roles := tableRoles.key(nil)
	err = e.store.Scan(roles, store.PrefixEnd(roles), func(key, value []byte) bool {
		age, _ := binary.Uvarint(value)
		other, shared := ages[string(deciderOf(key))]
		if !shared || age == 0 || other != 0 && time.Duration(age) > other {
			ages[string(deciderOf(key))] = time.Duration(age)
		}
		return true
	})
	for decider, age := range ages {
		start := tableAnswers.key([]byte(decider))
		if bytes.HasPrefix(e.next, start) {
			start = e.next
		}
		if age > 0 && bytes.Compare(start, e.next) >= 0 && (from == nil || bytes.Compare(start, from) < 0) {
			from, maxAge = start, age
		}
	}
	return from, maxAge, err
}
