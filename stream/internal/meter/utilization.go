// Package meter measures a role on one node: its utilization, its latency, the cost of its calls, and its sink's writes.
package meter

import (
	"sync"
	"time"

	"weir/stream/datapath"
)

// Utilization accumulates the datapath.Times of a role. It reads the clock when a handler starts or finishes a batch, and
// when an emitter blocks or unblocks, but never for each record. It is safe for concurrent use.
type Utilization struct {
	mu           sync.Mutex
	updatedAt    time.Time // times is accurate up to here
	Handlers     int
	working      int     // handlers that have work
	busyFraction float64 // fraction of the role's capacity that is in use, from 0 to 1
	blocked      int     // emitters that are waiting for credit or memory
	times        datapath.Times
}

func NewUtilization() *Utilization { return &Utilization{updatedAt: time.Now()} }

// advance accounts for the time since the last update. The caller must hold m.mu.
func (m *Utilization) advance(now time.Time) {
	elapsed := now.Sub(m.updatedAt)
	if elapsed <= 0 { // another caller has already advanced past now
		return
	}
	m.updatedAt = now
	// Divide the elapsed time of all handlers into working and idle time. Of the working time, count as blocked the share
	// that corresponds to the number of blocked emitters.
	total := elapsed * time.Duration(m.Handlers)
	workingTime, blocked := time.Duration(float64(total)*m.busyFraction), time.Duration(0)
	if m.blocked > 0 {
		blocked = time.Duration(float64(workingTime) * min(float64(m.blocked)/float64(max(m.working, 1)), 1))
	}
	m.times.Busy += workingTime - blocked
	m.times.Blocked += blocked
	m.times.Idle += total - workingTime
}

// SetWorking sets the number of handlers that have work, and the fraction of the role's capacity that is in use.
func (m *Utilization) SetWorking(now time.Time, working int, busyFraction float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(now)
	m.working, m.busyFraction = working, busyFraction
}

// AddBlocked adds n to the number of blocked emitters.
func (m *Utilization) AddBlocked(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	m.blocked += n
}

// AddSources adjusts two counts of a tap: its sources, each of which reads one partition and counts as a handler, and
// those of them that have input to read.
func (m *Utilization) AddSources(sourcesDelta, readingDelta int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	m.Handlers += sourcesDelta
	m.working += readingDelta
	m.busyFraction = float64(m.working) / float64(max(m.Handlers, 1))
}

// Snapshot returns the times up to now.
func (m *Utilization) Snapshot() datapath.Times {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	t := m.times
	t.Handlers = m.Handlers
	return t
}

// BlockedEmitters returns how many emitters are waiting for credit or memory.
func (m *Utilization) BlockedEmitters() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.blocked
}

// MarkIdle counts a source as idle, until done is called.
func (m *Utilization) MarkIdle() (done func()) {
	m.AddSources(0, -1)
	return func() { m.AddSources(0, 1) }
}
