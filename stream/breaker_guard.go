package stream

import (
	"bytes"
	"context"
	"errors"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/stream/internal/acktrack"
	"weir/stream/wire"
)

// errLineProbed is the nack reason for a block of which one line was the breaker's probe.
var errLineProbed = errors.New("a line of the block has been tried alone")

// The exported methods of breakerRule implement breaker.Guard for the role's handler. They acquire Inlet.mu.

func (br *breakerRule) Succeeded(r *Record) {
	br.lock.mu.Lock()
	if br.cfg.Serial && r.lineCount() <= 1 { // A sink's batch may last long after this record is complete.
		br.circuit.Finish(breakerID(r.ID))
	}
	br.reportSuccessAndUnlock(r)
}

func (br *breakerRule) CallFailed(r *Record, err error) breaker.Decision {
	return br.reportFailure(br.newFailure(r, err), 1)
}

func (br *breakerRule) LineFailed(block *Record, line int, text []byte, lineErr error) error {
	// The block's attempts are decided when its handler returns, so the line counts as being on its last.
	d := br.reportFailure(breaker.Failure{
		ID: breakerID(block.ID), Line: line, Err: lineErr, StartedAt: time.Now(), IsLastAttempt: true,
		IsReplay: block.From == "", Describe: func() string { return "the line " + quoteExcerpt(text) },
	}, 1)
	if d.Action == breaker.Proceed {
		return nil
	}
	return decidedError(lineErr, d)
}

func (br *breakerRule) ProbeBlock(ctx context.Context, block *Record, call func(line int, text []byte) error) (blockErr error) {
	var lines [][]byte
	for {
		br.lock.mu.Lock()
		line, ok := br.circuit.NextProbeLine(breakerID(block.ID))
		br.lock.mu.Unlock()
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
			if err := br.LineFailed(block, line, lines[line-1], err); err != nil {
				return err
			}
		}
	}
}

func (br *breakerRule) HoldsBack(r *Record) bool {
	br.lock.mu.Lock()
	defer br.lock.mu.Unlock()
	return br.takesOnlyProbes(br.input.state()) && !br.circuit.IsProbe(breakerID(r.ID))
}

// probeBlock makes the probe with a single line of b's block, if the breaker wants one and the handler leaves that to the
// inlet. It then returns the error with which the block goes back, and otherwise nil.
//
// The line's outputs are discarded. Such a handler runs the good lines of a failed block again in any case, unless it has
// stored their responses.
func (br *breakerRule) probeBlock(ctx context.Context, b *Batch) error {
	if !b.call.probesLine || br.cfg.Breaker.ProbesBlocks {
		return nil
	}
	block := &b.Records[0]
	return br.ProbeBlock(ctx, block, func(line int, text []byte) error {
		err := b.callWithLine(ctx, line, text)
		if err == nil && !br.cfg.Breaker.Caches {
			br.Succeeded(block)
		}
		return err
	})
}

// callWithLine calls the handler with one line of the batch's only record, and discards the outputs.
func (b *Batch) callWithLine(ctx context.Context, line int, text []byte) error {
	tracker := &acktrack.Tracker{Slab: &acktrack.Slab{Owner: linkOwner{new(Receiver)}}} // a dummy, because nothing is acked
	single := b.inlet.newStandaloneBatch([]wire.Record{{Body: text}}, []*acktrack.Tracker{tracker}, true)
	single.captureOnly, single.call.probe = true, true
	defer single.closeEmitters(nil)
	r := &single.Records[0]
	*r = b.Records[0]
	r.Body, r.ID.Sum = text, r.ID.Sum+uint64(line) // the ID that handlers give to this line
	err := single.callHandler(ctx)
	if err == nil {
		_, err = single.capturedOutputs(true)
	}
	return err
}
