package stream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"weir/internal/base/wait"
	"weir/internal/chunksize"
	"weir/stream/wire"
)

// How the processes of one node share a block of slow lines. Each piece is handled aside (errand.go), and the outputs are joined in the
// order of the lines (loan.go). So the records downstream are those of the whole block, wherever timing has cut it.

// cheapPieceLines is the size of a piece from which the blocks of a program that stays are divided only for other nodes.
const cheapPieceLines = 100

// firstLineKey finds the number of a piece's first line in the context of its handler.
type firstLineKey struct{}

// FirstLine returns the number, from 1, that the first line of a handler's record has in its block. It is 1 unless the record is a piece
// of a block that [Sharing] has divided. ctx is the handler's.
func FirstLine(ctx context.Context) int {
	first, _ := ctx.Value(firstLineKey{}).(int)
	return first + 1
}

// divides reports whether anything is gained by dividing the role's blocks.
func (sh *sharer) divides() bool {
	cfg := &sh.in.cfg
	lines := cfg.Sharing.Lines && !cfg.once() || cfg.Sharing.Blocks && !sh.bulky
	return lines && !cfg.Serial && sh.in.gather == nil && (sh.on || sh.width() > 1 || sh.in.cost.store != nil && sh.in.slow())
}

// splits reports whether a batch that is one block of so many lines is handled in pieces. A block that has failed is no measure.
func (sh *sharer) splits(b *Batch, lines int) bool {
	measured := sh.pieceLines > 0
	if sh.in.cfg.Sharing.Blocks {
		measured = sh.sizer.HasSamples()
	}
	return sh.divides() && (measured || b.Records[0].Attempt == 1) && sh.pieceSize(lines) < lines
}

// pieceSize is how many of a block's remaining lines the next piece has.
func (sh *sharer) pieceSize(left int) int {
	switch {
	case sh.in.cfg.Sharing.Blocks:
		return sh.sizer.NextSize(left, sh.width())
	case sh.pieceLines >= cheapPieceLines && !sh.on, sh.pieceLines > 1 && left <= 2*sh.pieceLines:
		return left
	}
	return max(sh.pieceLines, 1)
}

// free is how many more calls of the handler could work now. The loop of a divided block only waits for its pieces.
func (sh *sharer) free() int {
	p := &sh.in.pool
	free := sh.width() - (p.loops - p.idle) - p.stuck - sh.errands - sh.running
	for _, t := range sh.tasks {
		if t.split {
			free++
		}
	}
	return free
}

// dispatch begins pieces while processes are free, those of the oldest block first.
func (sh *sharer) dispatch() {
	if sh.in.halt.stops() {
		return
	}
	free := sh.free()
	if sh.running == 0 { // Whole batches must not starve the pieces.
		free = max(free, 1)
	}
	for _, t := range sh.tasks {
		for ; free > 0 && t.split && (t.running == 0 || t.spreads) && t.ctx.Err() == nil; free-- {
			i := t.waiting(math.MaxInt)
			if i < 0 {
				break
			}
			t.running++
			sh.running++
			go t.run(t.begin(i, sh.pieceSize(t.pieces[i].records))) // The task's handler loop waits for it.
		}
	}
}

// recall finishes the pieces that the journal has of a block that no node has begun.
func (t *task) recall(found []journalPiece) {
	in := t.sharer.in
	for _, f := range found {
		if rest := t.pieces[len(t.pieces)-1]; f.first > rest.first {
			t.begin(len(t.pieces)-1, f.first-rest.first).workers--
		}
		p := t.begin(len(t.pieces)-1, f.lines)
		p.workers--
		p.recalled = true
		p.finish(f.outputs, 0)
		in.recalled(f.lines)
		in.refund(f.lines)
	}
}

// work returns when all pieces of a block are done. After a failure it returns when none runs here any more.
func (t *task) work(ctx context.Context) error {
	sh := t.sharer
	spread := sh.in.after(chunksize.ParallelizeDelay, func() {
		t.spreads = true
		sh.dispatch()
	})
	defer spread.Stop()
	defer context.AfterFunc(ctx, func() { wait.Notify(t.changed) })()
	for {
		sh.in.mu.Lock()
		if ctx.Err() != nil {
			t.fail(context.Cause(ctx))
		}
		if sh.in.halt.stops() && !t.complete() && !slices.ContainsFunc(t.pieces, func(p *piece) bool { return !p.done && p.workers > 0 }) {
			t.fail(errHalted)
		}
		sh.dispatch()
		over := t.running == 0 && (t.err != nil || t.complete())
		err := t.err
		sh.in.mu.Unlock()
		if over {
			return err
		}
		<-t.changed
	}
}

// fail ends a divided block with its first error. No more pieces begin.
func (t *task) fail(err error) {
	if t.err == nil {
		t.err = err
		wait.Notify(t.changed)
	}
}

// failPiece is fail for the error of a piece. That of the earliest lines counts, whichever process was quicker.
func (t *task) failPiece(p *piece, err error) {
	if t.err == nil || t.failed != nil && p.first < t.failed.first {
		t.err, t.failed = err, p
		wait.Notify(t.changed)
	}
}

// run handles a piece on this node.
func (t *task) run(p *piece) {
	sh := t.sharer
	outputs, calls, err := sh.aside(context.WithValue(t.ctx, firstLineKey{}, p.first), t.batch.link, p.inputs())
	if err != nil && t.ctx.Err() == nil {
		outputs, err = p.judge(err)
	}
	sh.in.mu.Lock()
	defer sh.in.mu.Unlock()
	if err == nil {
		p.finish(outputs, calls)
	} else {
		t.batch.Records[0].Calls.Add(calls)
		t.failPiece(p, err)
	}
	t.running--
	sh.running--
	sh.answer(true)
	wait.Notify(t.changed)
}

// judge returns the dead letter of a piece that has failed for good, and its stderr. Any other failure is that of the block.
func (p *piece) judge(err error) ([]wire.Record, error) {
	in, block := p.task.sharer.in, &p.task.batch.Records[0]
	if poison, ok := errors.AsType[*poisonError](err); ok && in.cfg.Sharing.Lines && block.Attempt == 1 {
		return nil, poison.error // The next attempt finds the line.
	}
	_, retry := RetryAfter(err)
	_, config := errors.AsType[*ConfigError](err)
	if retry || config || !IsPoison(err) && block.Attempt < in.cfg.Attempts {
		return nil, err
	}
	numbers := strconv.Itoa(p.first + 1)
	if p.records > 1 {
		numbers += "-" + strconv.Itoa(p.first+p.records)
	}
	switch {
	case !in.letters.wanted() && p.records == 1:
		return nil, fmt.Errorf("line %s of it: %w", numbers, err)
	case !in.letters.wanted():
		return nil, err
	}
	reason := err.Error()
	header := make(map[string]string)
	maps.Copy(header, block.Header)
	header[HeaderLine] = numbers
	header[HeaderReason] = reason[:min(len(reason), letterReasonMax)]
	header[HeaderRole] = in.cfg.Role
	header[HeaderAttempts] = strconv.Itoa(block.Attempt)
	outputs := []wire.Record{carriedOutput(0, Out{Port: PortDead, Body: p.body, Key: block.Key, Header: header}, nil)}
	if said, ok := errors.AsType[saidError](err); ok && in.cfg.Outlet.check(&Out{Port: PortErr}) == nil {
		for line := range bytes.Lines(said.StderrLines()) {
			outputs = append(outputs, carriedOutput(0, Out{Port: PortErr, Body: bytes.TrimSuffix(line, newline), Key: block.Key, Header: block.Header}, nil))
		}
	}
	return outputs, nil
}

// saidError is the failure of a program that has written to stderr.
type saidError interface {
	error
	StderrLines() []byte
}

// learn notes how long a program that starts for each record has taken for a batch.
func (sh *sharer) learn(b *Batch, lines int) {
	if sh.in.cfg.Sharing.Blocks && b.Len() == 1 {
		sh.sizer.Observe(lines, time.Since(b.began))
	}
}
