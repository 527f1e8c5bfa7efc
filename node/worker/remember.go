package worker

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/internal/urltemplate"
	"weir/stream"
)

// Remember says how a role stores its answers. It is asked line by line.
type Remember struct {
	Calls  int           // how many lines the program or the endpoint has at once
	MaxAge time.Duration // after which an answer expires; 0 = never
	// Rated says that the role has a rate, so each line is sent when its token is there.
	Rated bool
	// Decide looks at the role's files. If it is nil, nothing is stored, and the inlet takes the tokens of the rate as usual.
	Decide func() responsecache.Decider
}

// storeShare is the part of a call's time for which its turn waits for the store. So a slow call is in flight until its answer is stored,
// and a kill repeats no more calls than the role has turns. A quick one does not wait, since that would cost more than it saves.
const storeShare = 16

// rememberer is the handler of a role with Remember. A line has a turn from after Recall, and at most until its answer is stored.
//
//	Handle ──line──> Recall ──> a turn, the rate ──> call ──> Store ──> outputs
//	                   └────────────── found ─────────────────────────────┘
type rememberer struct {
	*program // For an endpoint it has only the names, the limits and the counts.

	inner      stream.Handler // It gets no documents and no tombstones.
	call       handler        // gives one line to inner
	stays      *resident      // nil: inner is no program that stays
	document   *Document
	tombstones bool
	sees       sight
	batched    bool
	shared     *sharedJobs // nil: each line is a job of its own
	editions   *editions   // nil: nothing is stored

	turns chan struct{} // a place for each call at once
	// block is held while the lines of a large block are begun. Otherwise all such blocks would advance together, and none be acked.
	block chan struct{}
}

// newProgramRememberer returns the handler of a program with Remember.
func newProgramRememberer(p *program, cfg Config) *rememberer {
	h := newRememberer(p, *cfg.Remember, cfg.Document, p.stderr.log)
	h.tombstones = cfg.Tombstones && (!cfg.Frame || cfg.Document != nil)
	cfg.Document, cfg.Tombstones = nil, false
	switch {
	case cfg.Batch != nil:
		b := newProgramBatcher(p, cfg)
		h.inner = b
		h.call = b.handle
		h.stays = b.target.(*resident)
	case cfg.Line:
		h.stays = newLine(p, cfg).resident
		if !cfg.Remember.Rated && p.attempts > 1 && h.editions != nil {
			h.shared = &sharedJobs{to: h.stays, waiting: make(chan passenger)}
		}
		h.inner, h.call = h.stays, h.stays.one
	case cfg.Frame:
		h.stays = newFrame(p)
		h.inner, h.call = h.stays, h.stays.one
	default:
		h.call = p.handle
	}
	h.batched = cfg.Batch != nil
	h.sees = sight{headers: !cfg.Line, key: cfg.Frame}
	if h.editions != nil {
		h.editions.stays = h.stays
	}
	return h
}

// rememberer returns the handler of an endpoint with Remember.
func (h *poster) rememberer() *rememberer {
	m := newRememberer(h.limits, *h.cfg.Remember, h.cfg.Document, slog.New(slog.DiscardHandler))
	m.tombstones = h.cfg.Tombstones
	m.inner, m.call = h, h.handle
	m.batched = h.cfg.Batch != nil
	m.sees = sight{headers: !m.batched}
	if m.batched {
		b := h.batcher()
		b.document, b.tombstones = nil, false
		m.inner, m.call = b, b.handle
	}
	return m
}

func newRememberer(p *program, cfg Remember, d *Document, log *slog.Logger) *rememberer {
	h := &rememberer{program: p, document: d, turns: make(chan struct{}, max(cfg.Calls, 1)), block: make(chan struct{}, 1)}
	if cfg.Decide != nil {
		h.editions = &editions{cfg: cfg, log: log}
	}
	return h
}

// Remember gives the handler its store, before each start of its role.
func (h *rememberer) Remember(open responsecache.Opener) { h.editions.begin(open) }

// Run runs the processes or the connections until ctx is done.
func (h *rememberer) Run(ctx context.Context) error {
	if runner, ok := h.inner.(stream.HandlerRunner); ok {
		return runner.Run(ctx)
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

// Waits implements stream.HandlerWaiter.
func (h *rememberer) Waits() string {
	if h.stays == nil {
		return ""
	}
	return h.stays.Waits()
}

// Hungry reports whether another call could begin now.
func (h *rememberer) Hungry() bool {
	return len(h.turns) < cap(h.turns) && (h.stays == nil || h.batched || h.stays.Hungry())
}

// inOrder reports whether the lines of a record must wait for those before them with its key.
func (h *rememberer) inOrder(r *stream.Record) bool { return r.KeySlot != 0 && !h.batched }

// Handle works on all its records at once, but on those of a key one after the other.
func (h *rememberer) Handle(ctx context.Context, b *stream.Batch) error {
	if h.stays != nil {
		h.stays.probed.Store(b.Probe())
	}
	handle := bypassed(h.tombstones, h.handle)
	work := func(places []int) {
		for _, i := range places {
			if err := handle(ctx, b.Records[i], b.To(i)); err != nil {
				b.Nack(i, err)
			}
		}
	}
	if b.Len() == 1 {
		work([]int{0})
		return nil
	}
	var group sync.WaitGroup // Its goroutines end with their answers, or with ctx.
	keyed := make(map[int][]int)
	for i := range b.Records {
		if r := &b.Records[i]; h.inOrder(r) {
			keyed[r.KeySlot] = append(keyed[r.KeySlot], i)
		} else {
			group.Go(func() { work([]int{i}) })
		}
	}
	for _, places := range keyed {
		group.Go(func() { work(places) })
	}
	group.Wait()
	return nil
}

// askedLine is a line with what has come of it.
type askedLine struct {
	lineResult
	record  stream.Record
	number  int      // within its block, from 1
	edition *edition // whose memory lacks the answer; nil: nothing is stored
	endTurn func()   // gives up a turn that waits for the store; nil: the line has had none
}

// handle returns when the outputs of a record are handed on. It goes through the record's documents twice, as a batcher does.
func (h *rememberer) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.document == nil && !r.IsFile() && bytes.Contains(r.Body, newline) {
		if !h.sees.headers || h.batched || !urltemplate.IsMultilineDocument(r.Body) { // The first two get a record as lines in any case.
			return h.handleBlock(ctx, &r, em)
		}
		r.Body = jsonl.ToSingleLine(r.Body)
	}
	var lines []*askedLine
	collect := documents(h.document, h.role, func(_ context.Context, r stream.Record, _ stream.Emitter) error {
		lines = append(lines, &askedLine{record: r})
		return nil
	})
	if err := collect(ctx, r, new(lone)); err != nil {
		return err
	}
	if len(lines) == 1 {
		h.ask(ctx, lines[0])
	} else if err := h.askAll(ctx, slices.Values(lines), func(l *askedLine) error { return l.err }); err != nil {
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

// handleBlock asks for each line of a block. Lines that fail for good go to port dead. Any other failure is the block's.
func (h *rememberer) handleBlock(ctx context.Context, r *stream.Record, em stream.Emitter) error {
	lines := func(yield func(*askedLine) bool) {
		if stream.Lines(r.Body) > uint64(cap(h.turns)) && !h.inOrder(r) {
			if wait.Acquire(ctx, h.block) != nil {
				return
			}
			defer func() { <-h.block }()
		}
		for text, number := r.Body, 1; text != nil; number++ {
			l := &askedLine{record: *r, number: number}
			l.record.Body, text = cutLines(text, 1)
			l.record.ID.Sum += uint64(number) // An endpoint tells requests apart by their IDs.
			if !yield(l) {
				return
			}
		}
	}
	joined := bisection{p: h.program, r: r, em: em, out: new(output), said: &errLines{max: h.outputMax}}
	err := h.askAll(ctx, lines, func(l *askedLine) error { return joined.join(ctx, &l.record, l.number, &l.lineResult, h.sees.key) })
	if err == nil {
		err = joined.end(ctx)
	}
	if err != nil {
		return err
	}
	return h.handErrs(ctx, joined.said, r, em)
}

// askAll asks for several lines at once, and gives them to take in their order, until that fails. The lines behind one that fails by
// itself are still asked for, so that the record's next attempt finds their answers.
func (h *rememberer) askAll(ctx context.Context, lines iter.Seq[*askedLine], take func(*askedLine) error) (err error) {
	var open []chan *askedLine // Each has length 1, so that its goroutine ends with its answer.
	takeOldest := func() {
		l := <-open[0]
		open = open[1:]
		if err == nil {
			err = take(l)
		}
	}
	for l := range lines {
		done := make(chan *askedLine, 1)
		open = append(open, done)
		go func() {
			h.ask(ctx, l)
			done <- l
		}()
		if len(open) > 2*cap(h.turns) || h.inOrder(&l.record) {
			takeOldest()
		}
		alone := stream.ExitCode(err) == 0 || stream.IsDeferred(err)
		if ctx.Err() != nil || err != nil && (!alone || h.inOrder(&l.record)) {
			break
		}
	}
	for len(open) > 0 {
		takeOldest()
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// ask gets the result of a line, from the memory or by a call.
func (h *rememberer) ask(ctx context.Context, l *askedLine) {
	l.errKeeper = h.keepErrs()
	ofRecord := l.record.Calls
	l.record.Calls = ofRecord.ForLine()
	defer func() { ofRecord.Add(l.record.Calls.Take(responsecache.AllCalls)) }()
	if h.editions == nil {
		l.err = h.callInTurn(ctx, l)
	} else {
		l.err = h.recallOrCall(ctx, l)
	}
	if l.endTurn != nil {
		l.endTurn()
	}
}

func (h *rememberer) recallOrCall(ctx context.Context, l *askedLine) error {
	e, err := h.editions.current()
	if err != nil {
		return err
	}
	key := h.sees.keyOf(&l.record)
	stored, found, err := e.memory.Recall(ctx, key)
	if err != nil {
		return err
	}
	e.noteReply()
	l.edition = e
	if found {
		h.calls.remembered.Add(1)
		l.outs, err = decodeAnswer(stored, &l.record)
		return err
	}
	if err := h.callInTurn(ctx, l); err != nil || h.refuses(l.outs) || !h.editions.confirm(e) {
		e.memory.Release(key)
		return err
	}
	stored, err = e.memory.Store(ctx, key, encodeAnswer(l.outs, &l.record))
	if errors.Is(err, responsecache.ErrTooLarge) {
		return stream.Poison(err)
	}
	if err != nil {
		return err
	}
	e.noteReply()
	l.record.Calls.Take(responsecache.AllCalls)   // A retry finds the answer.
	l.outs, err = decodeAnswer(stored, &l.record) // Another node may have been first.
	return err
}

// callInTurn makes the call for a line, once the role has room and its rate allows.
func (h *rememberer) callInTurn(ctx context.Context, l *askedLine) error {
	if h.shared.takes(&l.record) {
		settled, err := h.callShared(ctx, l)
		if settled {
			return err
		}
		l.lineResult = lineResult{errKeeper: h.keepErrs()}
		l.record.Calls.Discard()
	}
	if err := wait.Acquire(ctx, h.turns); err != nil {
		return err
	}
	l.endTurn = sync.OnceFunc(func() { <-h.turns })
	if err := l.awaitCall(ctx); err != nil {
		return err
	}
	began := time.Now()
	err := h.call(ctx, l.record, l)
	time.AfterFunc(time.Since(began)/storeShare, l.endTurn)
	return err
}

// awaitCall returns when a line that has its turn may be sent: the rate allows it, and its answer can be stored. It fails after a halt.
func (l *askedLine) awaitCall(ctx context.Context) error {
	if l.edition == nil {
		return nil
	}
	if err := stream.Pace(ctx, 1); err != nil {
		return err
	}
	return l.edition.awaitMemory(ctx)
}

// refuses reports whether outputs will make their line a dead letter. That is a failure, which a replay must be able to mend.
func (h *rememberer) refuses(outs []stream.Out) bool {
	return slices.ContainsFunc(outs, func(o stream.Out) bool {
		if h.document == nil || !h.document.Merge {
			return o.Port == stream.PortDead
		}
		_, err := answersIn(&stream.Record{Out: o}, h.document.Under)
		return err != nil || o.Port == stream.PortDead
	})
}
