package kafka

// A sink syncs once for each run of records from one partition. Under backpressure, readers that emit at the same time mix their records
// ever more finely, until nearly each has a sync of its own. So the readers of a tap take turns.

import (
	"context"
	"sync/atomic"
	"time"
)

const (
	// streakRecords is the most records of a turn.
	streakRecords = 4096
	// streakMax is the longest turn, so that a reader that is blocked downstream does not stop the others.
	streakMax = 100 * time.Millisecond
)

// streak is one reader's turn at emitting single records. The zero value has ended.
type streak struct {
	left  atomic.Int32 // records
	timer *time.Timer  // gives the turn back
}

// next waits for a turn, unless the present one has room for another record.
func (s *streak) next(ctx context.Context, emitting turn) error {
	if s.left.Add(-1) >= 0 {
		return nil
	}
	s.end(emitting)
	if err := emitting.take(ctx); err != nil {
		return err
	}
	s.left.Store(streakRecords - 1)
	s.timer = time.AfterFunc(streakMax, func() {
		s.left.Store(0)
		emitting.give()
	})
	return nil
}

// end gives the turn back, if the reader has it.
func (s *streak) end(emitting turn) {
	s.left.Store(0)
	if s.timer != nil && s.timer.Stop() {
		emitting.give()
	}
}
