package stream

import (
	"context"
	"sync"
	"time"
)

// Times is the utilization of a role on one node: how long its handlers have been busy, blocked and idle. Here each of
// the role's concurrent workers counts as one handler. While the role has n handlers, the sum of the three times grows
// by n seconds per second. The Times of a role's nodes can be added up.
type Times struct {
	Handlers int           `json:"handlers"` // current number; for a tap, the partitions being read
	Busy     time.Duration `json:"busy"`     // handling records, or reading in a tap
	Blocked  time.Duration `json:"blocked"`  // waiting for credit or memory
	Idle     time.Duration `json:"idle"`     // waiting for input

	// Paced is the time during which the role's rate limit allowed no further record. It is included in the other times.
	Paced time.Duration `json:"paced,omitempty"`
}

// Plus returns the sum of t and other.
func (t Times) Plus(other Times) Times {
	return Times{t.Handlers + other.Handlers, t.Busy + other.Busy, t.Blocked + other.Blocked, t.Idle + other.Idle, t.Paced + other.Paced}
}

// Since returns how much the times have grown since an earlier snapshot.
func (t Times) Since(earlier Times) Times {
	return Times{t.Handlers, t.Busy - earlier.Busy, t.Blocked - earlier.Blocked, t.Idle - earlier.Idle, t.Paced - earlier.Paced}
}

// utilizationMeter accumulates the Times of a role. It reads the clock when a handler starts or finishes a batch, and
// when an emitter blocks or unblocks, but never for each record. It is safe for concurrent use.
type utilizationMeter struct {
	mu           sync.Mutex
	updatedAt    time.Time // times is accurate up to here
	handlers     int
	working      int     // handlers that have work
	busyFraction float64 // fraction of the role's capacity that is in use, from 0 to 1
	blocked      int     // emitters that are waiting for credit or memory
	times        Times
}

// advance accounts for the time since the last update. The caller must hold m.mu.
func (m *utilizationMeter) advance(now time.Time) {
	elapsed := now.Sub(m.updatedAt)
	if elapsed <= 0 { // another caller has already advanced past now
		return
	}
	m.updatedAt = now
	// Divide the elapsed time of all handlers into working and idle time. Of the working time, count as blocked the share
	// that corresponds to the number of blocked emitters.
	total := elapsed * time.Duration(m.handlers)
	workingTime, blocked := time.Duration(float64(total)*m.busyFraction), time.Duration(0)
	if m.blocked > 0 {
		blocked = time.Duration(float64(workingTime) * min(float64(m.blocked)/float64(max(m.working, 1)), 1))
	}
	m.times.Busy += workingTime - blocked
	m.times.Blocked += blocked
	m.times.Idle += total - workingTime
}

// setWorking sets the number of handlers that have work, and the fraction of the role's capacity that is in use.
func (m *utilizationMeter) setWorking(now time.Time, working int, busyFraction float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(now)
	m.working, m.busyFraction = working, busyFraction
}

// addBlocked adds n to the number of blocked emitters.
func (m *utilizationMeter) addBlocked(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	m.blocked += n
}

// addSources adjusts two counts of a tap: its sources, each of which reads one partition and counts as a handler, and
// those of them that have input to read.
func (m *utilizationMeter) addSources(sourcesDelta, readingDelta int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	m.handlers += sourcesDelta
	m.working += readingDelta
	m.busyFraction = float64(m.working) / float64(max(m.handlers, 1))
}

func (m *utilizationMeter) snapshot() Times {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	t := m.times
	t.Handlers = m.handlers
	return t
}

// Times returns how long the sources of a tap have been reading, blocked and idle.
func (o *Outlet) Times() Times { return o.meter.snapshot() }

// meterContextKey is the context key under which a source passes its meter to Reader.Next.
type meterContextKey struct{}

// Starved marks a Reader as idle, waiting for input, until the returned function is called. Without Starved, all time
// in Reader.Next counts as busy. ctx must be the context passed to Reader.Next.
func Starved(ctx context.Context) (done func()) {
	m, ok := ctx.Value(meterContextKey{}).(*utilizationMeter)
	if !ok {
		return func() {}
	}
	m.addSources(0, -1)
	return func() { m.addSources(0, 1) }
}

// hasBlocked reports whether any emitter is blocked.
func (m *utilizationMeter) hasBlocked() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.blocked > 0
}
