package admission

import (
	"bytes"
	"context"
	"errors"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/stream"
	"weir/stream/internal/errclass"
	"weir/stream/internal/recordconv"
)

// errLineProbed is the nack reason for a block of which one line was the breaker's probe.
var errLineProbed = errors.New("a line of the block has been tried alone")

// The methods in this file acquire Inlet.mu.

// Succeeded implements breaker.Guard for the role's handler.
func (br *Breaker) Succeeded(r *stream.Record) {
	br.mu.Lock()
	if br.cfg.IsSink && r.LineCount() <= 1 { // A sink's batch may last long after this record is complete.
		br.circuit.Finish(breakerID(r.ID))
	}
	br.reportSuccessAndUnlock(r)
}

// CallFailed implements breaker.Guard for the role's handler.
func (br *Breaker) CallFailed(r *stream.Record, err error) breaker.Decision {
	return br.reportFailure(br.newFailure(r, err), 1)
}

// LineFailed implements breaker.Guard for the role's handler.
func (br *Breaker) LineFailed(block *stream.Record, line int, text []byte, lineErr error) error {
	// The block's attempts are decided when its handler returns, so the line counts as being on its last.
	d := br.reportFailure(breaker.Failure{
		ID: breakerID(block.ID), Line: line, Err: lineErr, StartedAt: time.Now(), IsLastAttempt: true,
		IsReplay: block.From == "", Describe: func() string { return "the line " + recordconv.QuoteExcerpt(text) },
	}, 1)
	if d.Action == breaker.Proceed {
		return nil
	}
	return decidedError(lineErr, d)
}

// ProbeBlock implements breaker.Guard for the role's handler.
func (br *Breaker) ProbeBlock(ctx context.Context, block *stream.Record, call func(line int, text []byte) error) (blockErr error) {
	var lines [][]byte
	for {
		br.mu.Lock()
		line, ok := br.circuit.NextProbeLine(breakerID(block.ID))
		br.mu.Unlock()
		if !ok {
			return blockErr
		}
		if lines == nil {
			lines = bytes.Split(block.Body, []byte{'\n'})
			blockErr = decidedError(errLineProbed, breaker.Decision{Action: breaker.Hold, Delay: time.Millisecond})
		}
		if line > len(lines) || jsonl.IsBlank(lines[line-1]) {
			continue
		}
		if err := stream.Pace(ctx, 1); err != nil { // wait for the role's rate limit
			return err
		}
		err := call(line, lines[line-1])
		if class, _ := breaker.Classify(err); ctx.Err() != nil || errors.Is(err, errclass.ErrHalted) || class == breaker.Neutral {
			return err
		}
		if err != nil {
			if err := br.LineFailed(block, line, lines[line-1], err); err != nil {
				return err
			}
		}
	}
}

// HoldsBack implements breaker.Guard for the role's handler.
func (br *Breaker) HoldsBack(r *stream.Record) bool {
	br.mu.Lock()
	defer br.mu.Unlock()
	return br.takesOnlyProbes(br.cfg.State()) && !br.circuit.IsProbe(breakerID(r.ID))
}

// ProbeWithLine makes the probe with a single line of the call's block, if the breaker wants one and the handler leaves that to the
// inlet. It then returns the error with which the block goes back, and otherwise nil.
//
// The line's outputs are discarded. Such a handler runs the good lines of a failed block again in any case, unless it has
// stored their responses.
func (br *Breaker) ProbeWithLine(ctx context.Context, c *Call, callWithLine func(ctx context.Context, line int, text []byte) error) error {
	if !c.ProbesLine || br.cfg.Breaker.ProbesBlocks {
		return nil
	}
	block := &c.Records[0]
	return br.ProbeBlock(ctx, block, func(line int, text []byte) error {
		err := callWithLine(ctx, line, text)
		if err == nil && !br.cfg.Breaker.Caches {
			br.Succeeded(block)
		}
		return err
	})
}
