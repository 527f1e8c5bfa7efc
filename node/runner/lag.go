package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/stream"
)

// The lag of a tap is measured in rounds, and only when somebody asks for it. Reports have the result of the last round.

const (
	// lagTimeout is how long a round may take.
	lagTimeout = 5 * time.Second
	// lagShare is how many times its own length passes before the next round, so that measuring takes a tenth of the time at most.
	// lagRestMax bounds that time.
	lagShare   = 10
	lagRestMax = 10 * time.Second
	// A round that takes less than lagQuick is worth repeating after lagRestMin, so that the progress of a short run moves.
	lagQuick   = 2 * time.Millisecond
	lagRestMin = 200 * time.Millisecond
	// lagCallsMax is how many partitions of a tap are measured at once.
	lagCallsMax = 8
)

// MeasureLag has the taps measure their lags for the next reports, unless these are younger than fresh. It waits for them no longer than
// patience, and not at all for a tap that has been measuring for so long.
func (rn *Runner) MeasureLag(fresh, patience time.Duration) {
	var rounds []<-chan struct{}
	for _, rr := range rn.all() {
		if ended := rr.lag.ask(fresh, patience); ended != nil {
			rounds = append(rounds, ended)
		}
	}
	if len(rounds) == 0 {
		return
	}
	late := time.After(patience)
	for _, ended := range rounds {
		select {
		case <-ended:
		case <-late:
			return
		}
	}
}

// lagMeter runs the rounds of one tap. A nil meter is that of a role without a lag.
type lagMeter struct {
	asked chan struct{} // a flag: a round is to begin

	mu    sync.Mutex
	runs  bool          // the tap has its partitions, and run waits to be asked
	began time.Time     // of the last round
	took  time.Duration // the shorter of the last two rounds, since a server that was frozen once is not slow
	ended chan struct{} // closed when the round that is under way has ended; nil: none is
}

// run calls round each time that one is asked for, until ctx ends.
func (m *lagMeter) run(ctx context.Context, round func(context.Context) error) {
	if m == nil {
		return
	}
	m.mu.Lock()
	m.runs = true
	m.mu.Unlock()
	for before := time.Duration(0); ; {
		select {
		case <-m.asked:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		limited, cancel := context.WithTimeout(ctx, lagTimeout)
		err := round(limited)
		cancel()
		took := time.Since(began)
		if err != nil {
			took = lagQuick // the server may be back soon
		}
		m.mu.Lock()
		m.took, before = min(took, cmp.Or(before, took)), took
		close(m.ended)
		m.ended = nil
		m.mu.Unlock()
	}
}

// ask begins a round, unless the last one is younger than fresh. It returns a channel that is closed at the end of a round that is
// younger than patience; nil: there is none to wait for.
func (m *lagMeter) ask(fresh, patience time.Duration) <-chan struct{} {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.took < lagQuick {
		fresh = min(fresh, lagRestMin)
	}
	switch age := time.Since(m.began); {
	case !m.runs:
	case m.ended == nil && age >= max(fresh, min(lagShare*m.took, lagRestMax)):
		m.began, m.ended = time.Now(), make(chan struct{})
		wait.Notify(m.asked)
	case age >= patience:
		return nil
	}
	return m.ended
}

// measureLags is a round: it measures the partitions that are this node's to measure, and returns the first error.
func (t *tapRunner) measureLags(ctx context.Context) error {
	rr, s := t.rr, t.rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	calls := make(map[*partition]consensus.Claim)
	sources := make(map[*partition]*stream.Source)
	rr.mu.Lock()
	for _, part := range rr.partitions {
		c, _ := p.Claim(rr.key.Role, part.name)
		c.Done = c.Done || part.done
		if !part.former && t.measures(s, p, c) {
			calls[part] = c
			if part.run != nil && part.run.source != nil {
				sources[part] = part.run.source
				part.lag.advance(part.run.source.Progress())
			}
		} else {
			part.lag.forget()
		}
	}
	rr.mu.Unlock()
	var group errgroup.Group
	group.SetLimit(lagCallsMax)
	for part, c := range calls {
		lags := rr.can.Lags
		if rr.can.Rereads != nil {
			lags = connector.TapCapabilitiesOf(rr.can.Rereads.Beyond(c.Ledger)).Lags
		}
		if lags == nil {
			continue
		}
		group.Go(func() error { // ended by ctx
			lagAfter := func(at stream.Position) (stream.Lag, error) {
				lag, err := lags.Lag(ctx, part.here, at)
				if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
					err = fmt.Errorf("no answer within %s", lagTimeout)
				}
				return lag, err
			}
			err := part.lag.measure(c, lagAfter)
			if err == nil && sources[part] != nil {
				part.lag.measureBlocks(sources[part], lagAfter)
			}
			return err
		})
	}
	return group.Wait()
}

// measures reports whether this node measures a partition. That is the holder. For a shared partition that waits for one, it is the
// first node of the role, so that sums over the nodes count the partition once.
func (t *tapRunner) measures(s *consensus.State, p consensus.Pipeline, c consensus.Claim) bool {
	if !t.rr.can.Shared || admitted(s, c.Holder) {
		return !t.rr.can.Shared || c.Holder == t.rr.Self.ID
	}
	whole := p.Whole()
	for _, n := range s.Roster {
		if whole.ServedBy(n, t.rr.key.Role) {
			return n.ID == t.rr.Self.ID
		}
	}
	return false
}
