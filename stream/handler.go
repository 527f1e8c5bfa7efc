package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/stream/wire"
)

// Handler turns records into others. Several goroutines call Handle, for at most Capacity records at once. Where Handle
// returns nil, each record is acked once all that was made of it is acked. An error nacks all records that Batch.Nack did
// not nack alone. A Handler may also implement [HandlerRunner], [HandlerWaiter] and [StderrCounter].
type Handler interface {
	Handle(ctx context.Context, b *Batch) error
}

// HandlerRunner may be implemented by a Handler with goroutines or processes of its own. Run is called once, beside
// Handle, and returns when they have ended after ctx.
type HandlerRunner interface {
	Run(context.Context) error
}

// HandlerWaiter may be implemented by a Handler. Waits says why it handles nothing at the moment; "": it does.
type HandlerWaiter interface {
	Waits() string
}

// StderrCounter may be implemented by a Handler that emits at PortErr. ErrLost counts the lines that are missing there.
type StderrCounter interface {
	ErrLost() uint64
}

// Emitter hands on what a handler makes of one record. It is safe for concurrent use until the handler returns. Then its
// methods return ErrClosed. Before a merge or an order no method blocks: the outputs leave when the handler has returned.
type Emitter interface {
	// Emit copies o, and blocks while no node downstream has credit. A handler returns its error.
	Emit(ctx context.Context, o Out) error
	// EmitBatch is Emit for many under one lock.
	EmitBatch(ctx context.Context, os []Out) error
	// Offer never blocks: it returns ErrBusy where Emit would block.
	Offer(o Out) error
}

// Batch is what a handler is given: at least one record, and at most the role's capacity. Its methods are safe for
// concurrent use until Handle returns.
type Batch struct {
	Records []Record

	in       *Inlet
	outlet   *Outlet // nil: a sink
	intake   intake  // the one that filled it
	lone     bool    // it has one record, which has failed before
	suspects bool    // all its records are suspects, of one link
	keyed    bool    // some came on a keyed edge
	trailed  bool    // roles ahead gather: the outputs leave when the handler has returned
	voids    []void  // they go by the handler
	parts    []Record
	again    []waiting
	trees    []*tree
	claims   []uint64
	blocks   []*block // what the records are parts of
	bytes    int      // of bodies
	items    []item
	began    time.Time // the handler got it

	recordsMax, bytesMax int // it is filled up to these

	steps atomic.Uint64 // calls of Progress

	mu       sync.Mutex
	sending  int        // calls that hand outputs on, or wait for credit
	emitters []*emitter // at least as many as Records; reused with their buffers

	bundle  []lineLetter // that have not left yet; mu guards these two as well
	bundled int          // bytes of their bodies
}

// Len is the number of records.
func (b *Batch) Len() int { return len(b.Records) }

// To returns the Emitter for what is made of record i. Do not use it after Handle has returned: emitters are used again.
func (b *Batch) To(i int) Emitter { return b.emitters[i] }

// Nack says that record i was not handled, whatever Handle returns. With a Retry the record comes again later. With a Poison
// it is a dead letter. With any other error it has failed: after its role's Backoff it goes to another node,
// whose handler gets it alone, and it is a dead letter when it has failed too often.
func (b *Batch) Nack(i int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.emitters[i]; !e.closed {
		e.nack = err
	}
}

// Progress says that the handler still works. A handler needs it where its role has a deadline, and neither outputs nor nacks
// show progress.
func (b *Batch) Progress() { b.steps.Add(1) }

// Each returns a Handler that calls f for each record of a batch, one after the other. An error of f nacks that record
// alone.
func Each(f func(context.Context, Record, Emitter) error) Handler { return each(f) }

type each func(context.Context, Record, Emitter) error

func (f each) Handle(ctx context.Context, b *Batch) error {
	for i, r := range b.Records {
		if err := f(ctx, r, b.To(i)); err != nil {
			b.Nack(i, err)
		}
		if b.in != nil && b.in.cfg.Deadline > 0 {
			b.Progress()
		}
	}
	return nil
}

// emitter is the Emitter of one record of a batch. It holds the newest output back until the next one comes or the handler
// returns, because an output's path says whether it is the last one. So the last outputs of a batch leave together, under
// one lock. The batch's mu guards it.
type emitter struct {
	b *Batch
	i int

	held    Out               // its slices are parts of buf
	buf     []byte            // kept from batch to batch
	spare   []byte            // another, for an output on its way
	headers map[string]string // of held; kept as buf is
	has     bool
	ordinal int    // of the held output
	errs    int    // outputs at PortErr so far
	failed  int    // lines that are dead letters
	at      string // the record's HeaderAt
	nack    error
	closed  bool
	keyed   bool // the record came on a keyed edge; its key falls into slot and lane
	slot    uint8
	lane    uint8
	group   *group // what its parts are from; nil: it has none

	trail     trail // of the record
	kept      []Out // the outputs before the held one, where trailed
	keptBytes int
	notes     map[int]trail // of the kept outputs, by their ordinals

	unrouted      []Out // outputs for ports without an edge: dead letters, once the record is handled
	unroutedBytes int
}

// unroutedMax is how many outputs of one record may be for ports without an edge. All lines of a block may be, and a
// tap's block rarely has more.
const unroutedMax = 1 << 16

// heldBytesMax is how many bytes an emitter's buffers keep between batches at most. The first emitter of a batch may keep
// more.
const heldBytesMax = 4 << 10

func (b *Batch) reset() {
	b.Records, b.trees, b.claims, b.blocks, b.bytes = b.Records[:0], b.trees[:0], b.claims[:0], b.blocks[:0], 0
	b.lone, b.suspects, b.keyed, b.voids, b.parts = false, false, false, b.voids[:0], b.parts[:0]
	b.trailed, b.bundle, b.bundled = b.outlet.gathered(), nil, 0
}

// release lets go of what the records are parts of.
func (b *Batch) release() {
	for _, bl := range b.blocks {
		bl.release(b.in.cfg.Budget)
	}
}

// appendRecord appends a record as a handler gets it. It fills the record in place, since a copy shows in the profile of a hop.
func appendRecord(rs []Record, w *wire.Record, t *tree) []Record {
	rs = append(rs, Record{})
	r := &rs[len(rs)-1]
	link, _ := t.link()
	r.ID.Source, r.ID.Gen, r.ID.Seq, r.ID.Path = w.Source, w.Gen, w.Seq, w.Path
	r.From, r.Attempt = link.key.edge.From, int(w.Attempt)
	if r.Body, r.Key = w.Body, w.Key; w.Header != nil {
		r.Header = w.Header
	}
	return rs
}

// add adds a record of a link.
func (b *Batch) add(w *wire.Record, t *tree) {
	i := len(b.Records)
	b.Records = appendRecord(b.Records, w, t)
	b.trees = append(b.trees, t)
	b.claims = append(b.claims, w.Claim)
	b.bytes += len(w.Body)
	if i == len(b.emitters) {
		b.emitters = append(b.emitters, &emitter{b: b, i: i})
	}
	e := b.emitters[i]
	e.has, e.nack, e.closed, e.ordinal, e.errs = false, nil, false, -1, 0
	e.keyed, e.slot, e.lane, e.group = w.Keyed, w.Slot, w.Lane, nil
	e.failed, e.at = 0, w.At
	b.keyed = b.keyed || w.Keyed
	if e.trail = nil; b.trailed { // else the trail ends here
		e.trail, e.kept, e.keptBytes, e.notes = w.Trail, e.kept[:0], 0, nil
	}
	if e.unrouted != nil {
		e.unrouted, e.unroutedBytes = nil, 0
	}
}

// item is an output as it goes to the outlet.
func (e *emitter) item(o *Out, ordinal int, last bool) item {
	id := &e.b.Records[e.i].ID
	return item{
		rec: wire.Record{
			Source: id.Source, Gen: id.Gen, Claim: e.b.claims[e.i], Seq: id.Seq,
			Path:    childPath(id.Path, e.b.outlet.path, ordinal, last),
			Attempt: 1, Key: o.Key, Body: o.Body, Header: e.header(o),
		},
		port:   o.Port,
		parent: parent{t: e.b.trees[e.i]},
	}
}

// errItem is the next output at PortErr. These have numbers of their own: a program may say other things at each attempt,
// and that must not change the IDs of its other outputs.
func (e *emitter) errItem(o *Out) item {
	e.errs++
	return e.item(o, errOrdinal-e.errs, false)
}

// lastOutput returns the index of the last output that is not at PortErr; -1: there is none.
func lastOutput(os []Out) int {
	last := len(os) - 1
	for last >= 0 && os[last].Port == PortErr {
		last--
	}
	return last
}

// header returns the headers of an output. If there is no room for a stamp, they stay as they are.
func (e *emitter) header(o *Out) map[string]string {
	stamp := e.b.outlet.cfg.Stamp
	if stamp == nil {
		return o.Header
	}
	r := wire.Record{Key: o.Key, Header: stamp(&e.b.Records[e.i], o.Header, e.b.began)}
	if r.Check() != nil {
		return o.Header
	}
	return r.Header
}

// hold keeps a copy of o as the newest output.
func (e *emitter) hold(o *Out) {
	e.buf = append(append(e.buf[:0], o.Body...), o.Key...)
	n := len(o.Body)
	e.held = Out{Body: e.buf[:n:n], Port: o.Port}
	if e.has { // the output before has the map
		e.headers = nil
	}
	if o.Header != nil {
		if clear(e.headers); e.headers == nil {
			e.headers = make(map[string]string, len(o.Header))
		}
		maps.Copy(e.headers, o.Header)
		e.held.Header = e.headers
	}
	if o.Key != nil {
		e.held.Key = e.buf[n:]
	}
	e.has = true
	e.ordinal++
}

// ready checks that o may be emitted.
func (e *emitter) ready(o *Out) error {
	if e.closed {
		return ErrClosed
	}
	if e.b.outlet == nil {
		return ErrNoEdge
	}
	return e.b.outlet.check(o)
}

// keepUnrouted keeps an output that ready refused because no edge starts at its port: the output will be a dead
// letter if these are kept. The caller has the batch's mu.
func (e *emitter) keepUnrouted(o *Out, err error) error {
	if !errors.Is(err, ErrNoEdge) || o.Port == "" || o.Port == PortErr || e.b.outlet == nil || e.b.in.cfg.Dead == nil {
		return err
	}
	if e.unroutedBytes += len(o.Body); len(e.unrouted) == unroutedMax || e.unroutedBytes > e.b.in.cfg.RecordMax {
		return fmt.Errorf("more than %d outputs or %d bytes of one record: %w", unroutedMax, e.b.in.cfg.RecordMax, err)
	}
	e.unrouted = append(e.unrouted, Out{Body: slices.Clone(o.Body), Key: slices.Clone(o.Key), Header: maps.Clone(o.Header), Port: o.Port})
	return nil
}

func (e *emitter) Emit(ctx context.Context, o Out) error {
	e.b.mu.Lock()
	if err := e.ready(&o); err != nil {
		err = e.keepUnrouted(&o, err)
		e.b.mu.Unlock()
		return err
	}
	if e.b.trailed {
		defer e.b.mu.Unlock()
		return e.keep(&o)
	}
	if o.Port == PortErr {
		return e.send(ctx, []item{e.errItem(&o)}, nil)
	}
	if !e.has {
		e.hold(&o)
		e.b.mu.Unlock()
		return nil
	}
	items := [1]item{e.item(&e.held, e.ordinal, false)}
	sent := e.buf
	e.buf, e.spare = e.spare, nil
	e.hold(&o)
	return e.send(ctx, items[:], sent)
}

// send hands items on. The caller has the batch's mu, which send gives up. Until send returns, the input is not acked, even if
// the handler returns before. An error nacks the record, since an output of it is lost.
func (e *emitter) send(ctx context.Context, items []item, sent []byte) error {
	t := items[0].t
	atomic.AddInt32(&t.left, 1)
	e.b.sending++
	e.b.mu.Unlock()
	err := e.b.outlet.emit(ctx, items)
	e.b.mu.Lock()
	e.b.sending--
	if e.closed {
		e.spare = nil
	} else if e.spare = sent; err != nil && e.nack == nil {
		e.nack = err
	}
	e.b.mu.Unlock()
	e.b.outlet.cfg.Budget.slabs.done(t)
	return err
}

// carried returns those outputs that have an edge; the others are kept as dead letters. The caller has the batch's mu.
func (e *emitter) carried(os []Out) ([]Out, error) {
	kept := os
	for i := range os {
		err := e.ready(&os[i])
		if err != nil {
			if err = e.keepUnrouted(&os[i], err); err != nil {
				return nil, err
			}
			if len(kept) == len(os) {
				kept = slices.Clone(os[:i])
			}
		} else if len(kept) < len(os) {
			kept = append(kept, os[i])
		}
	}
	return kept, nil
}

func (e *emitter) EmitBatch(ctx context.Context, os []Out) error {
	if len(os) == 0 {
		return nil
	}
	e.b.mu.Lock()
	os, err := e.carried(os)
	if err != nil || len(os) == 0 {
		e.b.mu.Unlock()
		return err
	}
	if e.b.trailed {
		defer e.b.mu.Unlock()
		for i := range os {
			if err := e.keep(&os[i]); err != nil {
				return err
			}
		}
		return nil
	}
	items := make([]item, 0, len(os))
	last := lastOutput(os)
	if e.has && last >= 0 {
		items = append(items, e.item(&e.held, e.ordinal, false))
		e.buf = nil // the item has it
	}
	for i := range os {
		switch {
		case os[i].Port == PortErr:
			items = append(items, e.errItem(&os[i]))
		case i == last:
			e.hold(&os[i])
		default:
			e.ordinal++
			items = append(items, e.item(&os[i], e.ordinal, false))
		}
	}
	if len(items) == 0 {
		e.b.mu.Unlock()
		return nil
	}
	return e.send(ctx, items, nil)
}

func (e *emitter) Offer(o Out) error {
	e.b.mu.Lock()
	defer e.b.mu.Unlock()
	if err := e.ready(&o); err != nil {
		return e.keepUnrouted(&o, err)
	}
	if e.b.trailed {
		return e.keep(&o)
	}
	if o.Port == PortErr {
		it := e.errItem(&o)
		err := e.b.outlet.offer(&it)
		if err != nil {
			e.errs--
			e.b.Progress()
		}
		return err
	}
	if e.has {
		before := e.item(&e.held, e.ordinal, false)
		if err := e.b.outlet.offer(&before); err != nil {
			e.b.Progress() // it is not the handler that stands still
			return err
		}
	} else if !e.b.outlet.Writable() {
		e.b.Progress()
		return ErrBusy
	}
	e.hold(&o)
	return nil
}

// flush hands on the held outputs and letters of all records that were not nacked.
func (b *Batch) flush(ctx context.Context) error {
	b.mu.Lock()
	b.items = b.items[:0]
	for _, e := range b.emitters[:len(b.Records)] {
		switch {
		case e.nack != nil && !handledPartly(e.nack):
		case b.trailed:
			before := len(b.items)
			b.items = e.placed(b.items)
			e.blameVoid(b.items[before:])
		case e.has:
			b.items = append(b.items, e.item(&e.held, e.ordinal, true))
		}
	}
	letters := len(b.bundle) > 0
	b.mu.Unlock()
	if len(b.items) > 0 {
		if err := b.outlet.emit(ctx, b.items); err != nil {
			return err
		}
	}
	if letters {
		b.flushBundle(ctx)
	}
	return nil
}

// close ends the batch's emitters, makes err the reason of all records that were not nacked alone, and drops large buffers. A
// Poison for several records counts as a failure, since it is not known which record it is about.
func (b *Batch) close(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var poison *poisonError
	if len(b.Records) > 1 && errors.As(err, &poison) {
		err = poison.error
	}
	for i, e := range b.emitters[:len(b.Records)] {
		e.closed = true
		if e.nack == nil {
			e.nack = err
		}
		if i > 0 && cap(e.buf)+cap(e.spare) > heldBytesMax {
			e.buf, e.spare, e.held = nil, nil, Out{}
		}
		if len(e.kept) > 1 {
			e.kept = nil
		}
	}
}
