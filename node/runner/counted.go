package runner

import (
	"context"
	"slices"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// A whole role cannot take lines back. So while it holds lines of a tap, that tap must not start its input over.

// hasFinished reports whether a tap has been read to its end, and all whole roles have given their results.
func hasFinished(p consensus.Pipeline, tap string) bool {
	owed := slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return c.Role == tap && !c.Delivered })
	return len(p.Partitions(tap)) > 0 && !slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool {
		r, _ := p.Role(c.Role)
		return !c.Done && (c.Role == tap || owed && r.Kind == topology.KindWhole)
	})
}

// counted reports whether what the tap has read so far goes into the next result of a whole role.
func (rr *roleRun) counted() bool {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	finished := rr.finishedBefore != nil && *rr.finishedBefore
	return rr.cfg.Counted.By != "" && (rr.cfg.Counted.ForEver || !finished)
}

// guard returns the guard for the next reader of a partition, or nil if it needs none. Call it before that reader is opened.
func (t *tapRunner) guard(run *sourceRun) *guard {
	rr := t.rr
	if rr.can.Replaced == nil || !rr.counted() {
		return nil
	}
	return &guard{rr: rr, partition: run.part.here, replaced: rr.can.Replaced(run.part.here)}
}

// guard is a reader that fails in place of the first record of a file or table that is read from its start again.
type guard struct {
	stream.Reader
	rr        *roleRun
	partition string
	replaced  int // files, before the reader was opened
}

func (g *guard) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, at, err := g.Reader.Next(ctx)
	if g.rr.can.Replaced(g.partition) > g.replaced {
		return stream.Out{}, nil, g.rr.cfg.Counted.Twice("lines of " + g.partition + " have changed since they were read")
	}
	return out, at, err
}
