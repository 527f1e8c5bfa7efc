package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"weir/internal/responsecache"
	"weir/stream/wire"
)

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
	keptBytes int64
	lines     int64         // of the record; 0 until inputLines has counted them
	notes     map[int]trail // of the kept outputs, by their ordinals

	unrouted      []Out // outputs for ports without an edge: dead letters, once the record is handled
	unroutedBytes int

	calls responsecache.Attempt // Record.Calls points here
}

// unroutedMax is how many outputs of one record may be for ports without an edge. All lines of a block may be, and a
// tap's block rarely has more.
const unroutedMax = 1 << 16

// heldBytesMax is how many bytes an emitter's buffers keep between batches at most. The first emitter of a batch may keep
// more, unless the role takes groups: then it has hundreds of batches.
const heldBytesMax = 4 << 10

// item is an output as it goes to the outlet.
func (e *emitter) item(o *Out, ordinal int, last bool) item {
	id := &e.b.Records[e.i].ID
	return e.shared(item{
		rec: wire.Record{
			Source: id.Source, Gen: id.Gen, Claim: e.b.claims[e.i], Seq: id.Seq,
			Path:    childPath(id.Path, e.b.outlet.path, ordinal, last),
			Attempt: 1, Key: o.Key, Body: o.Body, Header: e.header(o),
		},
		port:   o.Port,
		parent: parent{t: e.b.trees[e.i]},
	})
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

// keep keeps an output that a merge or an order waits for, until the handler returns. The caller has the batch's mu.
func (e *emitter) keep(o *Out) error {
	most := int64(gatherBytesMax(e.b.outlet.cfg.Budget))
	records := 1
	if e.b.outlet.ways.Load().cut {
		records = int(Lines(o.Body))
	}
	e.keptBytes += int64(len(o.Body) + records*waitingBytes)
	if e.keptBytes > most && e.keptBytes/e.inputLines() > most {
		e.nack = Poison(fmt.Errorf("amplification: the outputs of one line have more than %d bytes, a fourth of the memory, before a merge or an order: %s",
			most, lessAmplified))
		return e.nack // an output is lost, whatever the handler makes of the error
	}
	if e.has {
		e.stashHeld()
		e.kept = append(e.kept, e.held)
		e.buf = nil // the kept output has it
	}
	e.hold(o)
	return nil
}

// inputLines returns how many lines the record has, or had at its fork. Limits apply to each line, so the size of a block does not matter.
func (e *emitter) inputLines() int64 {
	if e.lines == 0 {
		atFork, _ := e.ForkLines()
		e.lines = max(int64(e.b.Records[e.i].lines()), int64(atFork), 1)
	}
	return e.lines
}

// placed appends the outputs of a record, with their places, or a tombstone.
func (e *emitter) placed(items []item) []item {
	if e.has {
		e.kept = append(e.kept, e.held)
	}
	ways := e.b.outlet.ways.Load()
	counts := func(o *Out) bool { return ways.count == 0 || slices.Contains(ways.ports, o.Port) }
	total := 0
	for i := range e.kept {
		if counts(&e.kept[i]) {
			total++
		}
	}
	var all *outputSet
	if total > 1 {
		all = newOutputSet()
	}
	items = slices.Grow(items, len(e.kept))
	n, last := 0, lastOutput(e.kept)
	byPort := ordinalsByPort(e.b.in.cfg.Handler, e.kept)
	for i := range e.kept {
		var it item
		switch {
		case e.kept[i].Port == PortErr:
			it = e.errItem(&e.kept[i])
		case byPort != nil:
			it = e.item(&e.kept[i], byPort[i], byPort[i] == len(byPort)-1)
		default:
			it = e.item(&e.kept[i], i-e.errs, i == last)
		}
		if counts(&e.kept[i]) {
			it.at = place{of: e.trail, note: e.notes[i], tombstone: tombstoneNothing, n: n, last: n == total-1, outputs: all}
			if all != nil {
				all.add(&it)
			}
			n++
		}
		items = append(items, it)
	}
	if total == 0 && e.trail != nil && !e.b.outlet.cfg.Hooks.Has(BugNoVoid) {
		it := e.item(&Out{}, 0, true)
		it.at = place{of: e.trail, none: true, tombstone: tombstoneNothing, last: true}
		items = append(items, it)
	}
	return items
}
