package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/stream"
)

// The lag of a tap is the amount of its input that is not acked yet, like consumer lag in Kafka. Measuring it can cost
// requests to a server, so it is done only on demand. A round is one measurement of all the tap's partitions that this
// node is responsible for. Status reports contain the result of the last round.

const (
	// lagTimeout is how long a round may take.
	lagTimeout = 5 * time.Second
	// After a round has started, the next one waits for lagIntervalFactor times the duration of a round, so that measuring
	// takes at most a tenth of the time. maxLagInterval caps that wait.
	lagIntervalFactor = 10
	maxLagInterval    = 10 * time.Second
	// A round that takes less than fastLagRound may be repeated after minLagInterval, so that the progress display of a
	// short run keeps moving.
	fastLagRound   = 2 * time.Millisecond
	minLagInterval = 200 * time.Millisecond
	// maxLagConcurrency is how many partitions of a tap are measured concurrently.
	maxLagConcurrency = 8
)

// MeasureLag has the taps measure their lag for the next reports, unless their last result is younger than maxAge. It
// waits at most timeout for them. It does not wait for a round that started more than timeout ago.
func (rn *Runner) MeasureLag(maxAge, timeout time.Duration) {
	var rounds []<-chan struct{}
	for _, role := range rn.allRoles() {
		if done := role.lag.request(maxAge, timeout); done != nil {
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

// lagMeter schedules the measurement rounds of one tap. A role that cannot measure lag has a nil lagMeter.
type lagMeter struct {
	requested chan struct{} // signals run to start a round

	// mu protects the fields below.
	mu        sync.Mutex
	running   bool          // the tap has listed its partitions, and run is active
	startedAt time.Time     // start of the last round
	duration  time.Duration // how long a round takes: the shorter of the last two, so that a single stall is ignored
	roundDone chan struct{} // closed when the current round ends; nil between rounds
}

// run calls round once for each request, until ctx is done.
func (m *lagMeter) run(ctx context.Context, round func(context.Context) error) {
	if m == nil {
		return
	}
	m.mu.Lock()
	m.running = true
	m.mu.Unlock()
	defer m.markStopped()
	for prev := time.Duration(0); wait.For(ctx, m.requested) == nil; {
		start := time.Now()
		roundCtx, cancel := context.WithTimeout(ctx, lagTimeout)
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
func (m *lagMeter) markStopped() {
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
func (m *lagMeter) request(maxAge, timeout time.Duration) <-chan struct{} {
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

// measureLags runs one round. It measures the partitions that this node is responsible for, and returns the first
// error.
func (t *tapRunner) measureLags(ctx context.Context) error {
	role, s := t.role, t.role.Consensus.State()
	p, _ := s.Pipeline(role.key.Pipeline)
	claims := make(map[*tapPartition]state.Claim)
	sources := make(map[*tapPartition]*stream.Source)
	role.mu.Lock()
	for _, part := range role.partitions {
		c, _ := p.Claim(role.key.Role, part.name)
		c.Done = c.Done || part.done
		// A previous partition is one that an edit of the tap has replaced. Those are not measured.
		if !part.isPrevious && t.shouldMeasure(s, p, c) {
			claims[part] = c
			if part.run != nil && part.run.source != nil {
				sources[part] = part.run.source
				// One slow record holds back the low-water mark, and would make the lag seem not to shrink. Measure instead from where
				// the mark would be if the acks so far had arrived in order.
				part.lag.advanceAck(part.run.source.Progress())
			}
		} else {
			part.lag.clearLag()
		}
	}
	role.mu.Unlock()
	var group errgroup.Group
	group.SetLimit(maxLagConcurrency)
	for part, c := range claims {
		// caps holds the tap's optional interfaces. Lags is the one that measures lag. Rereads is set if the tap keeps a read
		// history.
		lags := role.caps.Lags
		// Measure only new input. SkipHistory returns a tap that skips what the partition's read history (Ledger) covers.
		if role.caps.Rereads != nil {
			lags = connector.TapCapabilitiesOf(role.caps.Rereads.SkipHistory(c.ReadHistory)).Lags
		}
		if lags == nil {
			continue
		}
		group.Go(func() error { // bounded by ctx
			lagAfter := func(pos stream.Position) (stream.Lag, error) {
				lag, err := lags.Lag(ctx, part.localName, pos)
				if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
					err = fmt.Errorf("no response within %s", lagTimeout)
				}
				return lag, err
			}
			err := part.lag.measure(c, lagAfter)
			if err == nil && sources[part] != nil {
				// The lag may be in another unit than lines, such as bytes. Also measure how much input was read and how many lines it
				// had, so that the status can convert the lag to lines.
				part.lag.measureBlocks(sources[part], lagAfter)
			}
			return err
		})
	}
	return group.Wait()
}

// shouldMeasure reports whether this node measures the lag of a partition. Each partition must be measured by one node, so
// that a sum over all nodes counts it once. Normally each node has its own partitions, and measures those.
//
// If the tap is Shared, all nodes of the role see the same partitions. A partition is then measured by the holder of its
// claim or, if no node of the roster holds it, by the first node in the roster that serves the role.
func (t *tapRunner) shouldMeasure(s *state.State, p state.Pipeline, c state.Claim) bool {
	if t.isStandby(s, c) {
		return false
	}
	if !t.role.caps.Shared || isInRoster(s, c.Holder) {
		return !t.role.caps.Shared || c.Holder == t.role.Self.ID
	}
	full := p.WithDraining() // the complete graph, including roles that are still draining
	for _, n := range s.Roster {
		if full.ServedBy(n, t.role.key.Role) {
			return n.ID == t.role.Self.ID
		}
	}
	return false
}
