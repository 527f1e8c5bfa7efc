package stream

import (
	"context"
	"errors"
	"time"

	"weir/internal/base/wait"
)

// A link can stop carrying data although its peer is alive and still exchanges heartbeats with this node, for example on
// a network path that drops full-size packets but not small ones. To detect this, a receiver that has work, or is
// receiving bytes, sends an ACK frame at least once per keepaliveInterval. These frames also tell the sender which records
// the receiver's handlers have taken, that is, started to process. While some written records are not taken yet, the
// sender expects frames, and closes the link after maxSilentChecks intervals without any.
const (
	keepaliveInterval = 500 * time.Millisecond
	maxSilentChecks   = 5
	// Silence is the timeout after which a link on which no expected frame arrives is closed with ErrSilent.
	Silence = maxSilentChecks * keepaliveInterval
)

// ErrSilent means that a link was closed because the receiver did not respond to anything written on it. The peer may
// still be alive.
var ErrSilent = errors.New("the link is stalled")

// silenceDetector counts the consecutive checks at which a frame was expected, but none had arrived. The caller
// provides the clock.
type silenceDetector struct {
	lastCheckAt  time.Time
	silentChecks int
}

// check performs one check, and reports whether the link is silent. If the check itself is more than an interval late,
// this process must have been suspended, and could not have received anything. That resets the count. slack extends the
// timeout while either node is overloaded.
func (d *silenceDetector) check(now time.Time, frameExpected, gotFrame bool, slack time.Duration) bool {
	late := now.Sub(d.lastCheckAt) >= 2*keepaliveInterval
	d.lastCheckAt = now
	d.silentChecks++
	if !frameExpected || gotFrame || late {
		d.silentChecks = 0
	}
	return d.silentChecks >= maxSilentChecks+int(slack/keepaliveInterval)
}

// monitorLink watches a link until ctx is done. It returns an error, which closes the link, if the link is silent or
// its peer has been ejected as unhealthy. It also starts the drain when the drain channel is closed.
func (s *Sender) monitorLink(ctx context.Context, drain <-chan struct{}) error {
	tick := time.NewTicker(keepaliveInterval)
	defer tick.Stop()
	for detector := (silenceDetector{lastCheckAt: time.Now()}); ; {
		select {
		case <-tick.C:
			frameExpected, keepTicking := s.pollActivity()
			if detector.check(time.Now(), frameExpected, s.gotFrame.Swap(false), s.slack()) {
				s.closedByMonitor = true
				return ErrSilent
			}
			if !keepTicking {
				tick.Stop()
			}
		case <-s.wakeMonitor:
			detector.lastCheckAt = time.Now()
			tick.Reset(keepaliveInterval)
		case <-s.ejected:
			s.closedByMonitor, s.closedByEjection = true, true
			return errNodeEjected
		case <-drain:
			s.startDrain()
			drain = nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// slack returns the extra time to wait for a frame. A network connection also knows whether the peer is overloaded.
func (s *Sender) slack() time.Duration {
	if conn, ok := s.conn.(interface{ Slack() time.Duration }); ok {
		return max(conn.Slack(), s.outlet.cfg.Slack())
	}
	return s.outlet.cfg.Slack()
}

// pollActivity reports whether a frame is expected, and whether monitorLink must keep checking. If not, monitorLink
// sleeps until the next batch is written.
//
// Checks continue while a frame is expected. They also continue while the link has unacked records that lead to a
// BufferedSink, which withholds its acks until it flushes its buffer. An emitter may be blocked until those acks arrive,
// and must then ask the sink to flush. pollActivity wakes the emitters and the link's writer, so that this request is
// repeated.
func (s *Sender) pollActivity() (frameExpected, keepTicking bool) {
	s.outlet.mu.Lock()
	defer s.outlet.mu.Unlock()
	// The records with sequence numbers below sentBelow have been written, and those below takenBelow have been taken.
	frameExpected, buffered := s.sentBelow() > s.takenBelow, s.feedsBufferedSink() && s.window.records > 0
	if buffered {
		s.outlet.wakeEmitters()
		wait.Notify(s.wakeWriter)
	}
	s.monitorIdle = !frameExpected && !buffered
	return frameExpected, !s.monitorIdle
}
