package stream

import (
	"bytes"
	"context"
	"errors"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/stream/wire"
)

// errLineProbed is the nack reason for a block of which one line was the breaker's probe.
var errLineProbed = errors.New("a line of the block has been tried alone")

// inletGuard implements breaker.Guard for the handler of an inlet that has a breaker. Its methods acquire Inlet.mu.
type inletGuard struct{ inlet *Inlet }

func (g inletGuard) Succeeded(r *Record) {
	g.inlet.mu.Lock()
	if g.inlet.cfg.Serial && r.lineCount() <= 1 { // A sink's batch may last long after this record is complete.
		g.inlet.breaker.Finish(breakerID(r.ID))
	}
	g.inlet.reportSuccessAndUnlock(r)
}

func (g inletGuard) CallFailed(r *Record, err error) breaker.Decision {
	return g.inlet.reportFailure(g.inlet.newFailure(r, err), 1)
}

func (g inletGuard) LineFailed(block *Record, line int, text []byte, lineErr error) error {
	// The block's attempts are decided when its handler returns, so the line counts as being on its last.
	d := g.inlet.reportFailure(breaker.Failure{
		ID: breakerID(block.ID), Line: line, Err: lineErr, StartedAt: time.Now(), IsBlock: true, IsLastAttempt: true,
		IsReplay: block.From == "", Describe: func() string { return "the line " + quoteExcerpt(text) },
	}, 1)
	if d.Action == breaker.Proceed {
		return nil
	}
	return decidedError(lineErr, d)
}

func (g inletGuard) ProbeBlock(ctx context.Context, block *Record, call func(line int, text []byte) error) (blockErr error) {
	var lines [][]byte
	for {
		g.inlet.mu.Lock()
		line, ok := g.inlet.breaker.NextProbeLine(breakerID(block.ID))
		g.inlet.mu.Unlock()
		if !ok {
			return blockErr
		}
		if lines == nil {
			lines = bytes.Split(block.Body, newline)
			blockErr = decidedError(errLineProbed, breaker.Decision{Action: breaker.Hold, Delay: time.Millisecond})
		}
		if line > len(lines) || jsonl.IsBlank(lines[line-1]) {
			continue
		}
		if err := Pace(ctx, 1); err != nil { // wait for the role's rate limit
			return err
		}
		err := call(line, lines[line-1])
		if class, _ := breaker.Classify(err); ctx.Err() != nil || errors.Is(err, errHalted) || class == breaker.Neutral {
			return err
		}
		if err != nil {
			if err := g.LineFailed(block, line, lines[line-1], err); err != nil {
				return err
			}
		}
	}
}

func (g inletGuard) HoldsBack(r *Record) bool {
	g.inlet.mu.Lock()
	defer g.inlet.mu.Unlock()
	return g.inlet.takesOnlyProbes() && !g.inlet.breaker.IsProbe(breakerID(r.ID))
}

// probeBlock makes the probe with a single line of b's block, if the breaker wants one and the handler leaves that to the
// inlet. It then returns the error with which the block goes back, and otherwise nil.
//
// The line's outputs are discarded. Such a handler runs the good lines of a failed block again in any case, unless it has
// stored their responses.
func (in *Inlet) probeBlock(ctx context.Context, b *Batch) error {
	if !b.call.probesLine || in.cfg.Breaker.ProbesBlocks {
		return nil
	}
	guard, block := inletGuard{in}, &b.Records[0]
	return guard.ProbeBlock(ctx, block, func(line int, text []byte) error {
		tracker := &ackTracker{slab: &trackerSlab{owner: new(Receiver)}} // a dummy, because nothing is acked
		single := in.newStandaloneBatch([]wire.Record{{Body: text}}, []*ackTracker{tracker}, true)
		single.captureOnly, single.call.probe = true, true
		defer single.closeEmitters(nil)
		r := &single.Records[0]
		*r = *block
		r.Body, r.ID.Sum = text, block.ID.Sum+uint64(line) // the ID that handlers give to this line
		err := single.callHandler(ctx)
		if err == nil {
			_, err = single.capturedOutputs(true)
		}
		if err == nil && !in.cfg.Breaker.Caches {
			guard.Succeeded(block)
		}
		return err
	})
}
