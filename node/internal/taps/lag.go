package taps

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/node/internal/lag"
	"weir/node/internal/membership"
	"weir/stream"
	"weir/stream/send"
)

// maxLagConcurrency is how many partitions of a tap are measured concurrently.
const maxLagConcurrency = 8

// measureLags runs one round. It measures the partitions that this node is responsible for, and returns the first
// error.
func (t *Reader) measureLags(ctx context.Context) error {
	s := t.Consensus.State()
	p, _ := s.Pipeline(t.Key.Pipeline)
	claims := make(map[*partitionState]state.Claim)
	sources := make(map[*partitionState]*send.Source)
	t.mu.Lock()
	for _, part := range t.partitions {
		c, _ := p.Claim(t.Key.Role, part.name)
		c.Done = c.Done || part.done
		// A previous partition is one that an edit of the tap has replaced. Those are not measured.
		if !part.isPrevious && t.shouldMeasure(s, p, c) {
			claims[part] = c
			if part.run != nil && part.run.source != nil {
				sources[part] = part.run.source
				// One slow record holds back the low-water mark, and would make the lag seem not to shrink. Measure instead from where
				// the mark would be if the acks so far had arrived in order.
				part.lag.AdvanceAck(part.run.source.Progress())
			}
		} else {
			part.lag.ClearLag()
		}
	}
	t.mu.Unlock()
	var group errgroup.Group
	group.SetLimit(maxLagConcurrency)
	for part, c := range claims {
		// Lags is the one that measures lag. Rereads is set if the tap keeps a read history.
		lags := t.caps.Lags
		// Measure only new input.
		if t.caps.Rereads != nil {
			lags = connector.TapCapabilitiesOf(t.caps.Rereads.SkipHistory(c.ReadHistory)).Lags
		}
		if lags == nil {
			continue
		}
		group.Go(func() error { // bounded by ctx
			lagAfter := func(pos stream.Position) (stream.Lag, error) {
				behind, err := lags.Lag(ctx, part.localName, pos)
				if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
					err = fmt.Errorf("no response within %s", lag.RoundTimeout)
				}
				return behind, err
			}
			err := part.lag.Measure(c, lagAfter)
			if err == nil && sources[part] != nil {
				// The lag may be in another unit than lines, such as bytes. Also measure how much input was read and how many lines it
				// had, so that the status can convert the lag to lines.
				part.lag.MeasureBlocks(sources[part], lagAfter)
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
func (t *Reader) shouldMeasure(s *state.State, p state.Pipeline, c state.Claim) bool {
	if t.isStandby(s, c) {
		return false
	}
	if !t.caps.Shared || membership.Has(s, c.Holder) {
		return !t.caps.Shared || c.Holder == t.Self.ID
	}
	full := p.WithDraining() // the complete graph, including roles that are still draining
	for _, n := range s.Roster {
		if full.ServedBy(n, t.Key.Role) {
			return n.ID == t.Self.ID
		}
	}
	return false
}
