// Package lag measures how much of a tap's input is not acked yet, like consumer lag in Kafka.
//
// Measuring can cost requests to a server, so it is done only on demand. A round is one measurement of all the partitions
// of a tap that this node is responsible for. A [Meter] decides when the next round may run. Each partition has a [Gauge],
// which holds the last result and its trend for status reports.
package lag

import (
	"cmp"
	"context"
	"sync"
	"time"

	"weir/internal/base/wait"
)

const (
	// RoundTimeout is how long a round may take.
	RoundTimeout = 5 * time.Second
	// After a round has started, the next one waits for lagIntervalFactor times the duration of a round, so that measuring
	// takes at most a tenth of the time. maxLagInterval caps that wait.
	lagIntervalFactor = 10
	maxLagInterval    = 10 * time.Second
	// A round that takes less than fastLagRound may be repeated after minLagInterval, so that the progress display of a
	// short run keeps moving.
	fastLagRound   = 2 * time.Millisecond
	minLagInterval = 200 * time.Millisecond
)

// Meter schedules the measurement rounds of one tap. A role that cannot measure lag has a nil Meter.
type Meter struct {
	requested chan struct{} // signals Run to start a round

	// mu protects the fields below.
	mu        sync.Mutex
	running   bool          // the tap has listed its partitions, and Run is active
	startedAt time.Time     // start of the last round
	duration  time.Duration // how long a round takes: the shorter of the last two, so that a single stall is ignored
	roundDone chan struct{} // closed when the current round ends; nil between rounds
}

// NewMeter returns a Meter that starts no round until Run is called.
func NewMeter() *Meter { return &Meter{requested: make(chan struct{}, 1)} }

// Run calls round once for each request, until ctx is done.
func (m *Meter) Run(ctx context.Context, round func(context.Context) error) {
	if m == nil {
		return
	}
	m.mu.Lock()
	m.running = true
	m.mu.Unlock()
	defer m.markStopped()
	for prev := time.Duration(0); wait.For(ctx, m.requested) == nil; {
		start := time.Now()
		roundCtx, cancel := context.WithTimeout(ctx, RoundTimeout)
		err := round(roundCtx)
		cancel()
		took := time.Since(start)
		if err != nil {
			took = fastLagRound // Count a failed round as a short one, so that the next comes soon. The server may be back by then.
		}
		m.mu.Lock()
		m.duration, prev = min(took, cmp.Or(prev, took)), took
		close(m.roundDone)
		m.roundDone = nil
		m.mu.Unlock()
	}
}

// markStopped abandons a round that was requested, so that no report waits for it.
func (m *Meter) markStopped() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.roundDone != nil {
		close(m.roundDone)
	}
	m.running, m.roundDone = false, nil
	wait.Poll(m.requested)
}

// request starts a round, unless the last one is too recent. It returns a channel that is closed when the current round
// ends. The channel is nil if no round is running, or if the round has been running for longer than timeout.
func (m *Meter) request(maxAge, timeout time.Duration) <-chan struct{} {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.duration < fastLagRound {
		maxAge = min(maxAge, minLagInterval)
	}
	switch age := time.Since(m.startedAt); {
	case !m.running:
	case m.roundDone == nil && age >= max(maxAge, min(lagIntervalFactor*m.duration, maxLagInterval)):
		m.startedAt, m.roundDone = time.Now(), make(chan struct{})
		wait.Notify(m.requested)
	case age >= timeout:
		return nil
	}
	return m.roundDone
}

// MeasureAll has the taps of the meters measure their lag for the next reports, unless their last result is younger than maxAge. It
// waits at most timeout for them. It does not wait for a round that started more than timeout ago.
func MeasureAll(meters []*Meter, maxAge, timeout time.Duration) {
	var rounds []<-chan struct{}
	for _, m := range meters {
		if done := m.request(maxAge, timeout); done != nil {
			rounds = append(rounds, done)
		}
	}
	if len(rounds) == 0 {
		return
	}
	deadline := time.After(timeout)
	for _, done := range rounds {
		select {
		case <-done:
		case <-deadline:
			return
		}
	}
}
