package node

import (
	"context"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
)

// On a busy machine a process stands still for some tenths of a second now and then. Answers of its peers then come late, all
// the more where the peers share the machine. So a node measures how late its own timers fire, and waits that much longer
// before it takes a peer for dead.
const (
	// slackLook is how often a node measures, and slackLookResting the same while it rests and its timers are on time.
	slackLook        = 100 * time.Millisecond
	slackLookResting = 200 * time.Millisecond
	// slackUsual is how late a timer may fire on a machine that is not busy, such as one where several nodes start at once.
	slackUsual = 100 * time.Millisecond
	// slackLateMax is the most that one late timer counts: a process that was stopped for an hour is not busy.
	slackLateMax = time.Second
	// slackFactor is how many such delays one answer may meet: as the question is sent, at the peer, as the answer is sent, and
	// as it is read.
	slackFactor = 4
	// slackKeep is for how many measurements a delay counts, in the mean: 15 s.
	slackKeep = 150
)

// slack is how much longer than usual this node waits for others. Its methods may be called concurrently.
type slack struct {
	late atomic.Int64 // the longest delay of late, slowly forgotten, in nanoseconds
}

// look notes how late a timer fired.
func (s *slack) look(late time.Duration) {
	before := s.late.Load()
	s.late.Store(max(int64(min(late, slackLateMax)), before-before/slackKeep))
}

// extra is the time to add to a wait for an answer. It is 0 on a machine that is not busy.
func (s *slack) extra() time.Duration {
	return slackFactor * max(0, time.Duration(s.late.Load())-slackUsual)
}

// run measures until ctx is done. It asks each time whether the node rests.
func (s *slack) run(ctx context.Context, rests func() bool, untilTick func(period time.Duration) time.Duration) error {
	for set, pause := time.Now(), slackLook; wait.Sleep(ctx, pause) == nil; set = time.Now() {
		s.look(time.Since(set) - pause)
		period := slackLook
		if rests() && time.Duration(s.late.Load()) < slackUsual/2 {
			period = slackLookResting
		}
		pause = untilTick(period)
	}
	return nil
}
