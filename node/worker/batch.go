package worker

import (
	"bytes"
	"context"
	"sync"
	"time"

	"weir/internal/base/bisect"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/stream"
)

// Batch says how many lines a program or an endpoint gets at once.
type Batch struct {
	Lines int           // the most lines of a batch
	Wait  time.Duration // how long a line waits for its batch to fill
}

// batcher is the handler of a role with a Batch. It splits records into lines, and collects the lines of all calls of Handle in one queue.
// Run has a goroutine for each process or request at once, which takes batches from there.
//
//	Handle ──lines──> batchQueue ──batch──> target
//	  └──<── each line's outputs or error ──<──┘
type batcher struct {
	*program // For an endpoint it has only the names and limits.

	target     batchTarget
	queue      *batchQueue
	document   *Document
	tombstones bool // These bypass the target.
	frames     bool // A line may have any outputs, so those of a block are not joined.
	json       bool // The target reads JSON, so it gets no blank line.

	// blocks has a place for each record of several batches that is being worked on. Without a limit all such records would advance
	// together, and none would be acked for a long time.
	blocks chan struct{}
}

// batchTarget is a program or an endpoint that answers batches.
type batchTarget interface {
	stream.HandlerRunner
	// send gives lines to the process of that number, and stores the outputs or the error of each.
	send(ctx context.Context, process int, lines []*batchLine)
	// untried reports whether a few more failures in a row would stop the role.
	untried() bool
}

func newBatcher(p *program, target batchTarget, size Batch, width int) *batcher {
	return &batcher{program: p, target: target, queue: newBatchQueue(size, width), blocks: make(chan struct{}, 2*width)}
}

// Run sends batches until ctx is done.
func (h *batcher) Run(ctx context.Context) error {
	var group sync.WaitGroup
	defer group.Wait()
	for process := range h.queue.keyed {
		group.Go(func() {
			for ctx.Err() == nil {
				h.settle(ctx, process, h.queue.take(ctx, process))
			}
		})
	}
	return h.target.Run(ctx)
}

// Waits implements stream.HandlerWaiter.
func (h *batcher) Waits() string {
	if waiter, ok := h.target.(stream.HandlerWaiter); ok {
		return waiter.Waits()
	}
	return ""
}

// settle gets a result for each line. A line that has failed before goes alone, so that it does not spoil another batch.
func (h *batcher) settle(ctx context.Context, process int, lines []*batchLine) {
	var fresh []*batchLine
	for _, l := range lines {
		switch {
		case l.abandoned():
		case l.alone:
			h.try(ctx, process, []*batchLine{l})
		default:
			fresh = append(fresh, l)
		}
	}
	suspects := h.try(ctx, process, fresh)
	for len(suspects) > 0 && h.target.untried() { // A bad first line would fail each first half, as a broken program does.
		suspects[0].pace(1)
		h.try(ctx, process, suspects[:1])
		suspects = suspects[1:]
	}
	half := len(suspects) / 2
	for _, part := range [][]*batchLine{suspects[:half], suspects[half:]} {
		_ = bisect.Search(0, len(part), func(lo, hi int) (bool, error) { // The lines have the errors.
			open := suspectsAmong(part[lo:hi])
			if len(open) > 0 {
				open[0].pace(len(open))
			}
			return len(h.try(ctx, process, open)) > 0, nil
		})
	}
}

// try sends one batch. It returns the lines that may have failed because of another one. All others are done.
func (h *batcher) try(ctx context.Context, process int, lines []*batchLine) (suspects []*batchLine) {
	lines = refuseHalted(lines)
	if len(lines) == 0 {
		return nil
	}
	for _, l := range lines {
		l.lineResult = lineResult{errKeeper: h.keepErrs()}
		h.calls.count(&l.record, 1, l.sent)
		l.sent = true
	}
	h.target.send(ctx, process, lines)
	for _, l := range lines {
		if l.err == nil {
			l.parts.Add(l.number, 1, l.outs)
		}
		l.suspect = len(lines) > 1 && ctx.Err() == nil && blamesBatch(l.err)
		if !l.suspect {
			close(l.done)
		}
	}
	return suspectsAmong(lines)
}

// Handle works on all its records at once, so that they can share a batch.
func (h *batcher) Handle(ctx context.Context, b *stream.Batch) error {
	if s, ok := h.target.(*resident); ok {
		s.probed.Store(b.Probe())
	}
	handle := bypassed(h.tombstones, h.handle)
	var others sync.WaitGroup
	defer others.Wait()
	g := newLineGroup(b, h.document, h.role)
	defer g.free()
	for i, r := range b.Records {
		if !g.add(i) {
			others.Go(func() { // It ends with its answers, or with ctx.
				if err := handle(ctx, r, b.To(i)); err != nil {
					b.Nack(i, err)
				}
			})
		}
	}
	g.send(ctx, h.handleLines)
	return nil
}

// TakesGroups says that the records of one call of Handle share batches with all others.
func (h *batcher) TakesGroups() bool { return true }

// handleLines queues records of one line each, and hands on their outputs.
func (h *batcher) handleLines(ctx context.Context, records []stream.Record, b batch) error {
	lines := make([]*batchLine, len(records))
	for i, r := range records {
		lines[i] = newBatchLine(ctx, r)
		lines[i].number, lines[i].alone = 1, r.Attempt > 1
	}
	h.queue.add(lines)
	if err := awaitLines(ctx, lines); err != nil {
		return err
	}
	for i, l := range lines {
		err := l.handOn(ctx, b.To(i))
		if err == nil {
			err = h.handErrs(ctx, &l.said, &records[i], b.To(i))
		}
		if err != nil {
			b.Nack(i, err)
		}
	}
	return nil
}

// handle returns when the outputs of a record are handed on. It goes through the record's documents twice, so that they share batches:
// first to queue them, and then for their answers.
func (h *batcher) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.document == nil && !r.IsFile() && bytes.Contains(r.Body, newline) {
		return h.handleBlock(ctx, &r, em)
	}
	if h.json && h.document == nil && jsonl.IsBlank(r.Body) {
		return nil
	}
	var lines []*batchLine
	collect := documents(h.document, h.role, func(ctx context.Context, r stream.Record, _ stream.Emitter) error {
		l := newBatchLine(ctx, r)
		l.number = len(lines) + 1
		lines = append(lines, l)
		return nil
	})
	if err := collect(ctx, r, new(lone)); err != nil {
		return err
	}
	var parts *stream.Parts
	if len(lines) == 1 {
		lines[0].alone = r.Attempt > 1
	} else {
		parts = stream.PartsOf(ctx, &r)
	}
	h.enqueue(parts, lines)
	waiter := lineWaiter{batcher: h}
	if err := waiter.await(ctx, lines); err != nil {
		return err
	}
	return documents(h.document, h.role, func(ctx context.Context, r stream.Record, em stream.Emitter) error {
		l := lines[0]
		lines = lines[1:]
		if err := l.handOn(ctx, em); err != nil {
			return err
		}
		return h.handErrs(ctx, &l.said, &r, em)
	})(ctx, r, em)
}

// handleBlock queues the lines of a block, a batch at a time. Lines that fail for good go to port dead. Any other failure is the block's.
func (h *batcher) handleBlock(ctx context.Context, r *stream.Record, em stream.Emitter) error {
	ctx, abandon := context.WithCancel(ctx)
	defer abandon()
	leave := func() {}
	if stream.Lines(r.Body) > uint64(h.queue.size.Lines) {
		if err := wait.Acquire(ctx, h.blocks); err != nil {
			return err
		}
		leave = sync.OnceFunc(func() { <-h.blocks })
		defer leave()
	}
	joined := bisection{p: h.program, r: r, em: em, out: new(output), said: &errLines{max: h.outputMax}}
	waiter := lineWaiter{batcher: h}
	parts := stream.PartsOf(ctx, r)
	var queued []*batchLine // The next lines are queued before these are awaited, since these may need them to fill a batch.
	for text, number := r.Body, 1; text != nil || queued != nil; {
		var lines []*batchLine
		for ; text != nil && len(lines) < h.queue.size.Lines; number++ {
			one := *r
			one.Body, text = cutLines(text, 1)
			one.ID.Sum += uint64(number) // An endpoint tells requests apart by their IDs.
			if !h.json || !jsonl.IsBlank(one.Body) {
				l := newBatchLine(ctx, one)
				l.number = number
				lines = append(lines, l)
			}
		}
		h.enqueue(parts, lines)
		if text == nil {
			leave() // The next block fills the last batch of this one.
		}
		if err := waiter.await(ctx, queued); err != nil {
			return err
		}
		for _, l := range queued {
			if err := joined.join(ctx, &l.record, l.number, &l.lineResult, h.frames); err != nil {
				return err
			}
		}
		queued = lines
	}
	if err := joined.end(ctx); err != nil {
		return err
	}
	return h.handErrs(ctx, joined.said, r, em)
}

// join adds the result of a line to that of its block. apart says that a line may have any outputs, which are not joined.
func (b *bisection) join(ctx context.Context, line *stream.Record, number int, result *lineResult, apart bool) error {
	if b.p.final(ctx, result.err, line.Attempt) {
		b.deadLine(line.Body, number, result.err)
		return nil
	}
	for said := range bytes.Lines(result.said.text) {
		b.said.add(bytes.TrimSuffix(said, newline))
	}
	if apart || result.err != nil || len(result.outs) == 0 {
		return result.handOn(ctx, b.em)
	}
	b.out.buf = append(result.outs[0].Body, '\n')
	return b.keep(ctx)
}
