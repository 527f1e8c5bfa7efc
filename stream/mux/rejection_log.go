package mux

import (
	"errors"
	"sync"
	"time"
)

// rejectionLogInterval is the minimum time between two warnings about the same reason for rejecting a connection. A
// misconfigured node retries indefinitely, and an unauthenticated client must not be able to flood the log.
const rejectionLogInterval = time.Minute

// logThrottle rate-limits the warnings about rejected connections, separately for each reason.
type logThrottle struct {
	mu       sync.Mutex
	loggedAt map[error]time.Time // keyed by sentinel error, which bounds its size
}

// allow reports whether err may be logged as a warning now. If so, it records the time.
func (t *logThrottle) allow(err error, now time.Time) bool {
	reason := rejectionReason(err)
	t.mu.Lock()
	defer t.mu.Unlock()
	if last, ok := t.loggedAt[reason]; ok && now.Sub(last) < rejectionLogInterval {
		return false
	}
	if t.loggedAt == nil {
		t.loggedAt = make(map[error]time.Time)
	}
	t.loggedAt[reason] = now
	return true
}

// rejectionReason returns the sentinel error that err wraps, or nil if it wraps none of the known reasons.
func rejectionReason(err error) error {
	for _, reason := range []error{
		ErrOtherCluster, ErrOtherLog, ErrVersion, ErrNotWeir, ErrClock, ErrSameID, ErrNotPeer, ErrOldBoot, ErrProtocol,
	} {
		if errors.Is(err, reason) {
			return reason
		}
	}
	return nil
}

// logRejection logs that a connection was rejected, by either end. Repeats are logged at debug level.
func (m *Mux) logRejection(addr string, err error) {
	if m.rejectionLog.allow(err, time.Now()) {
		m.cfg.Log.Warn("connection refused", "addr", addr, "err", err)
	} else {
		m.cfg.Log.Debug("connection refused again", "addr", addr, "err", err)
	}
}

// logDialRejection logs a dial that failed because the peer is incompatible with this node. The peer may belong to
// another cluster or another Raft log, have no protocol version in common, not be weir at all, or have this node's ID.
// A wrong clock, which makes the certificates invalid, counts too.
//
// Nothing is logged until this node has joined a cluster, because until then the caller of the dial reports the error.
func (m *Mux) logDialRejection(addr string, err error) {
	if m.cfg.LogID() == 0 { // the node has no Raft log yet
		return
	}
	switch rejectionReason(err) {
	case ErrOtherCluster, ErrOtherLog, ErrVersion, ErrNotWeir, ErrClock, ErrSameID:
		m.logRejection(addr, err)
	}
}

// supersededDelay is how long it takes this process to be sure that a newer incarnation of the same node is running.
//
// A peer that is connected to a newer incarnation rejects this one with ErrOldBoot. That alone proves nothing, because a
// connection to a dead process stays open until QUIC's idleTimeout. If the rejections outlast that timeout, the newer
// incarnation must be alive.
const supersededDelay = idleTimeout + keepAliveInterval

// Superseded returns a channel that receives a value once peers have been connected to a newer incarnation of this
// node for so long that it must be running.
func (m *Mux) Superseded() <-chan struct{} { return m.superseded }

// streakTimer measures how long an event has kept recurring. The Mux uses it for rejections with ErrOldBoot. A gap
// longer than idleTimeout starts a new streak.
type streakTimer struct {
	mu                sync.Mutex
	startedAt, lastAt time.Time
}

// extend records an occurrence of the event, and returns the duration of the current streak.
func (s *streakTimer) extend(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.lastAt) > idleTimeout {
		s.startedAt = now
	}
	s.lastAt = now
	return now.Sub(s.startedAt)
}
