package runner

import (
	"context"
	"slices"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// A whole-input role (mode: whole), such as an aggregate, cannot retract lines that it has received. While it holds
// lines from a tap, that tap must not read its input from the start again, or the lines would be counted twice. This
// file makes the tap fail instead.

// tapHasFinished reports whether a tap has been read to its end, and all whole-input roles have emitted their results.
func tapHasFinished(p consensus.Pipeline, tap string) bool {
	// The tap has one claim for each partition. A claim is Done when the partition has been read to its end, and
	// Delivered once a run on a cron schedule has also emitted the results for that input.
	resultOwed := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return c.Role == tap && !c.Delivered })
	// Whole-input roles have claims too, for the results that they emit. Theirs matter only while a result is owed.
	return len(p.Partitions(tap)) > 0 && !slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool {
		r, _ := p.Role(c.Role)
		return !c.Done && (c.Role == tap || resultOwed && r.Kind == topology.KindWhole)
	})
}

// feedsPendingResult reports whether the lines that the tap has read so far go into the next result of a whole-input
// role.
func (rr *roleRunner) feedsPendingResult() bool {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	finished := rr.prevRunFinished != nil && *rr.prevRunFinished
	// Counted.By names the downstream role that would count the lines twice. ForEver means that it retains them even after
	// emitting a result.
	return rr.cfg.Counted.By != "" && (rr.cfg.Counted.ForEver || !finished)
}

// newRereadGuard returns a guard for the next reader of a partition, or nil if none is needed. It must be called before
// that reader is opened. The guard relies on the tap's optional capability Replaced, which counts the files of a
// partition that the tap has read again from the start because their content changed.
func (t *tapRunner) newRereadGuard(run *partitionRun) *rereadGuard {
	rr := t.role
	if rr.caps.Replaced == nil || !rr.feedsPendingResult() {
		return nil
	}
	return &rereadGuard{role: rr, partition: run.part.localName, replacedAtOpen: rr.caps.Replaced(run.part.localName)}
}

// rereadGuard wraps a reader. When a file or table has changed and is read from its start again, the guard returns an
// error in place of its first record.
type rereadGuard struct {
	stream.Reader
	role           *roleRunner
	partition      string
	replacedAtOpen int // how many files the tap had restarted before the reader was opened
}

func (g *rereadGuard) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, pos, err := g.Reader.Next(ctx)
	if g.role.caps.Replaced(g.partition) > g.replacedAtOpen {
		// Twice builds the error about lines that would be counted twice.
		return stream.Out{}, nil, g.role.cfg.Counted.Twice("lines of " + g.partition + " have changed since they were read")
	}
	return out, pos, err
}
