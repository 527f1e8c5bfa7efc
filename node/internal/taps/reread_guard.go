package taps

import (
	"context"
	"slices"

	"weir/consensus/state"
	"weir/stream"
	"weir/topology"
)

// A whole-input role computes one result from all its input, and cannot retract lines that it has received. While it
// holds lines from a tap, that tap must not read its input from the start again, or the lines would be counted twice.
// This file makes the tap fail instead.

// tapHasFinished reports whether a tap has been read to its end, and all whole-input roles have emitted their results.
func tapHasFinished(p state.Pipeline, tap string) bool {
	// The tap has one claim for each partition. The claim is Done when the partition has been read to its end. In a
	// pipeline on a cron schedule, the claim is later marked as Delivered, which means that the results computed from the
	// partition have been emitted.
	resultPending := slices.ContainsFunc(p.Claims, func(c state.Claim) bool { return c.Role == tap && !c.Delivered })
	// A whole-input role reads its own result as a tap reads a partition, so it has claims too. If a result may be
	// pending, those claims must also be Done.
	return len(p.Partitions(tap)) > 0 && !slices.ContainsFunc(p.Claims, func(c state.Claim) bool {
		r, _ := p.Role(c.Role)
		return !c.Done && (c.Role == tap || resultPending && r.Kind == topology.KindWhole)
	})
}

// feedsPendingResult reports whether the lines that the tap has read so far go into the next result of a whole-input
// role.
func (t *Reader) feedsPendingResult() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	// prevRunFinished is what tapHasFinished returned when this role first saw an up-to-date state, and is nil until then.
	resultEmitted := t.prevRunFinished != nil && *t.prevRunFinished
	// cfg.Counted describes the downstream role that would count reread lines twice. By is its name, or "" if there is
	// none. ForEver means that its results are cumulative, so that it retains the lines even after emitting a result.
	return t.Role.Counted.By != "" && (t.Role.Counted.ForEver || !resultEmitted)
}

// newRereadGuard returns a guard for the next reader of a partition, or nil if none is needed. It must be called before
// that reader is opened. The guard needs caps.Replaced, an optional function of the tap. That function returns how many
// files of a partition the tap has read again from the start, because their content had changed.
func (t *Reader) newRereadGuard(partRun *partitionRun) *rereadGuard {
	if t.caps.Replaced == nil || !t.feedsPendingResult() {
		return nil
	}
	return &rereadGuard{tap: t, partition: partRun.part.localName, replacedAtOpen: t.caps.Replaced(partRun.part.localName)}
}

// rereadGuard wraps a reader. When a file or table has changed and is read from its start again, the guard returns an
// error in place of its first record.
type rereadGuard struct {
	stream.Reader
	tap            *Reader
	partition      string
	replacedAtOpen int // the result of caps.Replaced before the reader was opened
}

func (g *rereadGuard) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, pos, err := g.Reader.Next(ctx)
	if g.tap.caps.Replaced(g.partition) > g.replacedAtOpen {
		// Counted.Twice returns an error which says that the downstream role would count lines twice.
		return stream.Out{}, nil, g.tap.Role.Counted.Twice("lines of " + g.partition + " have changed since they were read")
	}
	return out, pos, err
}
