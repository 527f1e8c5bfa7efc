package stream

import (
	"context"
	"errors"
	"time"

	"weir/internal/base/wait"
)

// A link may carry nothing though its peer lives: on a path that loses full packets and lets small ones through, for example.
// So a receiver that has work, or gets bytes, sends an ACK at least once in wordEvery. A sender that has written records which
// no handler took ends its link after silenceLooks such times without a frame.
const (
	wordEvery    = 500 * time.Millisecond
	silenceLooks = 5
	// Silence is how long a link was silent that ended with ErrSilent.
	Silence = silenceLooks * wordEvery
)

// ErrSilent says that a link carried nothing of what was written on it. Its peer may live.
var ErrSilent = errors.New("the link carries nothing")

// silence counts the looks at which a frame was due and none had come. It is pure.
type silence struct {
	last  time.Time // of the last look
	looks int
}

// look reports whether the link is silent. A late look tells nothing about the peer, since this process stood still. With
// slack the peer is given so much longer.
func (s *silence) look(now time.Time, due, heard bool, slack time.Duration) bool {
	late := now.Sub(s.last) >= 2*wordEvery
	s.last = now
	s.looks++
	if !due || heard || late {
		s.looks = 0
	}
	return s.looks >= silenceLooks+int(slack/wordEvery)
}

// listen ends the link with ErrSilent when it carries nothing, and has it drained when drain is closed.
func (s *Sender) listen(ctx context.Context, drain <-chan struct{}) error {
	tick := time.NewTicker(wordEvery)
	defer tick.Stop()
	for quiet := (silence{last: time.Now()}); ; {
		select {
		case <-tick.C:
			due, busy := s.due()
			if quiet.look(time.Now(), due, s.heard.Swap(false), s.o.cfg.Slack()) {
				s.silent = true
				return ErrSilent
			}
			if !busy {
				tick.Stop()
			}
		case <-s.stirred:
			quiet.last = time.Now()
			tick.Reset(wordEvery)
		case <-s.evicted:
			s.silent = true
			return errSick
		case <-drain:
			s.drain()
			drain = nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// due reports whether records were written that no handler has taken. The link is busy then, and while a sink buffers its records: whoever
// waits for these repeats the FLUSH now. If it is not busy, the next batch stirs listen.
func (s *Sender) due() (due, busy bool) {
	s.o.mu.Lock()
	defer s.o.mu.Unlock()
	due, buffered := s.sent() > s.taken, s.buffered() && s.win.records > 0
	if buffered {
		s.o.wake()
		wait.Notify(s.wake)
	}
	s.idle = !due && !buffered
	return due, !s.idle
}
