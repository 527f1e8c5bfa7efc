package stream

import (
	"cmp"
	"context"
	"errors"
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

	in         *Inlet
	outlet     *Outlet     // nil: a sink
	intake     intake      // the one that filled it
	lone       bool        // it has one record, which has failed before
	suspects   bool        // all its records are suspects, of one link
	keyed      bool        // some came on a keyed edge
	held       bool        // Its failure was held (health_last.go), so the vitals have counted it.
	trailed    bool        // roles ahead gather: the outputs leave when the handler has returned
	tombstones []tombstone // they go by the handler
	parts      []Record
	again      []waiting
	trees      []*tree
	claims     []uint64
	shares     []shares // mu guards all but their field of
	blocks     []*block // what the records are parts of
	bytes      int      // of bodies
	items      []item
	began      time.Time // the handler got it

	link  *Receiver // Its first record came by this one. It is nil unless the inlet shares its work.
	timed int       // Its time counts as that of so many records.
	aside bool      // Nothing leaves it (errand.go).

	call  call    // It says what the journal has of the records.
	whole *Batch  // It is set if this is a view of that batch (tape.go).
	tapes []*tape // A view has one for each record.

	diverted []Emitter // To returns these; nil but in the simulator

	recordsMax, bytesMax int // it is filled up to these

	steps atomic.Uint64 // calls of Progress

	mu       sync.Mutex
	sending  int        // calls that hand outputs on, or wait for credit
	stashed  []*stashed // outputs that wait for the end of the handler
	emitters []*emitter // at least as many as Records; reused with their buffers

	bundle  []lineLetter // that have not left yet; mu guards these two as well
	bundled int          // bytes of their bodies
}

// Len is the number of records.
func (b *Batch) Len() int { return len(b.Records) }

// HasEdge reports whether an edge starts at a port of the role.
func (b *Batch) HasEdge(port string) bool { return b.outlet != nil && b.outlet.carries(port) }

// To returns the Emitter for what is made of record i. Do not use it after Handle has returned: emitters are used again.
func (b *Batch) To(i int) Emitter {
	if b.diverted != nil {
		return b.diverted[i]
	}
	if b.whole != nil {
		return b.tapes[i]
	}
	return b.emitters[i]
}

// Nack says that record i was not handled, whatever Handle returns. With a Retry the record comes again later. With a Poison
// it is a dead letter. With any other error it has failed: after its role's Backoff it goes to another node,
// whose handler gets it alone, and it is a dead letter when it has failed too often.
func (b *Batch) Nack(i int, err error) {
	if b.whole != nil {
		b.whole.Nack(b.tapes[i].spoil(), err)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.emitters[i]; !e.closed {
		e.nack = err
	}
}

// Progress says that the handler still works. A handler needs it where its role has a deadline, and neither outputs nor nacks
// show progress.
func (b *Batch) Progress() { cmp.Or(b.whole, b).steps.Add(1) }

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

// tombstone says that no record comes to a place. No handler gets it.
type tombstone struct {
	rec wire.Record
	t   *tree
}

func (b *Batch) reset() {
	b.Records, b.trees, b.claims, b.blocks, b.bytes = b.Records[:0], b.trees[:0], b.claims[:0], b.blocks[:0], 0
	b.lone, b.suspects, b.keyed, b.tombstones, b.parts = false, false, false, b.tombstones[:0], b.parts[:0]
	b.shares = b.shares[:0]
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
	r.Repeated = w.Attempt > 1 || w.Suspect || w.Lineage.Redelivered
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
	b.shares = append(b.shares, shares{of: w.Lineage})
	b.bytes += len(w.Body)
	if i == len(b.emitters) {
		b.emitters = append(b.emitters, &emitter{b: b, i: i})
	}
	e := b.emitters[i]
	e.has, e.nack, e.closed, e.ordinal, e.errs = false, nil, false, -1, 0
	e.keyed, e.slot, e.lane, e.group = w.Keyed, w.Slot, w.Lane, nil
	e.failed, e.at = 0, w.At
	if w.Keyed {
		b.keyed = true
		b.Records[i].KeySlot = 1 + int(w.Slot)
	}
	if e.trail = nil; b.trailed { // else the trail ends here
		e.trail, e.kept, e.keptBytes, e.notes = w.Trail, e.kept[:0], 0, nil
		e.lines = 0
	}
	if e.unrouted != nil {
		e.unrouted, e.unroutedBytes = nil, 0
	}
}

// flush hands on the held outputs and letters of all records that were not nacked.
func (b *Batch) flush(ctx context.Context) error {
	b.mu.Lock()
	b.items = b.items[:0]
	for _, e := range b.emitters[:len(b.Records)] {
		before := len(b.items)
		switch {
		case e.nack != nil && !handledPartly(e.nack):
		case b.trailed:
			b.items = e.placed(b.items)
			e.blameTombstone(b.items[before:])
		case e.has:
			b.items = append(b.items, e.item(&e.held, e.ordinal, true))
		}
		e.shareRest(b.items[before:])
	}
	if slices.ContainsFunc(b.stashed, (*stashed).onDisk) {
		b.in.cfg.Budget.spill.evict() // placed has hashed them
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
// Poison for several records counts as a failure, since it is not known which record it is about. It returns what the outputs cost
// where roles ahead gather.
func (b *Batch) close(err error) (made int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if poison, ok := errors.AsType[*poisonError](err); ok && len(b.Records) > 1 {
		err = poison.error
	}
	for i, e := range b.emitters[:len(b.Records)] {
		e.closed = true
		if e.nack == nil {
			e.nack = err
		}
		if (i > 0 || b.in.pool.groups) && cap(e.buf)+cap(e.spare) > heldBytesMax {
			e.buf, e.spare, e.held = nil, nil, Out{}
		}
		if len(e.kept) > 1 {
			e.kept = nil
		}
		if b.trailed {
			made += e.keptBytes
		}
	}
	for _, x := range b.stashed {
		x.release()
	}
	if b.stashed = nil; len(b.items) > batchRecordsMax {
		b.items = nil
	} else if b.trailed {
		clear(b.items) // they pin no outputs
	}
	return made
}

// HeaderAt is the header of a block whose lines follow each other in the input. It says where the first of them is: its number, from 1,
// and, after a blank, the name of the file if there is one. Built-in steps name a line that fails by it. Where they drop or add lines,
// they put a list of the other lines' numbers behind the first.
//
// No handler or sink finds it among the headers of a record, since one that changes the lines would hand on wrong numbers. A handler
// that wants it calls [Batch.At].
const HeaderAt = wire.HeaderAt

// At returns the HeaderAt of record i; "": it has none. Nor has a record that came on a keyed edge, since a key takes blocks apart.
func (b *Batch) At(i int) string {
	if e := b.emitters[i]; !e.keyed {
		return e.at
	}
	return ""
}
