package stream

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"weir/stream/wire"
)

// How a node works on the loan of another: it calls its handler aside, where no output leaves, and sends the outputs back. Each of
// them travels as a wire.Record. Its Seq is the index of its input, its Trail is its note, and the first Path bytes of its Body are its port.

// carriedMax is the most records of a loan or a result.
const carriedMax = 1 << 17

// errAside says that a handler made a dead letter aside. Only the owner of a record may judge it.
var errAside = errors.New("a part of the work has failed")

// carrying returns a message with records, or a ShareOver if they are too many.
func carrying(kind wire.ShareKind, id uint64, records []wire.Record) wire.Share {
	m := wire.Share{Kind: kind, ID: id, Count: uint64(len(records))}
	var coder wire.Coder
	for i := range records {
		if i == carriedMax || len(m.Data)+wire.RecordBytes(&records[i]) > wire.ShareBytesMax {
			return wire.Share{Kind: wire.ShareOver, ID: id}
		}
		m.Data = coder.Append(m.Data, &records[i])
	}
	return m
}

// carried returns the records of a message.
func carried(m wire.Share) ([]wire.Record, error) {
	if m.Count > min(carriedMax, uint64(len(m.Data))) {
		return nil, fmt.Errorf("a loan of %d records in %d bytes: %w", m.Count, len(m.Data), wire.ErrBad)
	}
	records := make([]wire.Record, m.Count)
	batch := wire.Records(m.Data, len(records))
	for i := range records {
		if err := batch.Next(&records[i]); err != nil {
			return nil, fmt.Errorf("loan: %w", err)
		}
	}
	return records, nil
}

// runErrand begins the work on a loan, or refuses it. The caller has the inlet's mu.
func (sh *sharer) runErrand(r *Receiver, m wire.Share) error {
	records, err := carried(m)
	if err != nil {
		return err
	}
	in, reply := sh.in, wire.Share{Kind: wire.ShareOver, ID: m.ID}
	helps := sh.ctx != nil && !in.paused && !in.halt.stops() && in.cfg.Sharing != Sharing{} && in.cfg.Outlet != nil
	full := sh.errands >= sh.width() || in.pool.busy+len(records) > in.cfg.Capacity
	if !helps || len(records) == 0 || full || !in.cfg.Budget.admitLoan(int64(len(m.Data))) {
		r.tell(reply)
		return nil
	}
	if r.share.errands == nil {
		r.share.errands = make(map[uint64]context.CancelFunc)
	}
	ctx, cancel := context.WithCancel(sh.ctx)
	r.share.errands[m.ID] = cancel
	sh.errands++
	in.pool.busy += len(records)
	sh.lookLater()
	in.group.Add(1)
	go func() { // It is ended by the owner, or with the link or the role.
		defer in.group.Done()
		defer cancel()
		defer in.cfg.Budget.lent.Add(-int64(len(m.Data)))
		if w, ok := in.cfg.Handler.(HandlerWaiter); !ok || w.Waits() == "" { // Otherwise the owner would wait for a restart.
			if outputs, calls, err := sh.aside(ctx, r, records); err == nil {
				reply = carrying(wire.ShareResult, m.ID, outputs)
				reply.Width = calls
			} else {
				in.repeats.AddDiscarded(calls)
			}
		}
		in.mu.Lock()
		defer in.mu.Unlock()
		r.tell(reply)
		delete(r.share.errands, m.ID)
		sh.errands--
		in.pool.busy -= len(records)
		sh.answer(true)
		in.work.Signal()
		in.more.Signal()
	}()
	return nil
}

// aside gives records to the handler as if they had come on a link, and returns their outputs. It fails unless all were handled.
// Only a piece of the node's own block may have dead letters among its outputs. calls counts the calls whose only result they are.
func (sh *sharer) aside(ctx context.Context, r *Receiver, records []wire.Record) (outputs []wire.Record, calls uint64, err error) {
	unacked := []*tree{{slab: &slab{owner: r}}}
	b := sh.in.batchOf(records, slices.Repeat(unacked, len(records)), true) // A trailed batch keeps its outputs.
	b.aside = true
	defer b.close(nil)
	sh.in.trackCalls(b)
	ownPiece := ctx.Value(firstLineKey{}) != nil
	discardIfOvertaken := func() {
		if cause := context.Cause(ctx); cause == errOvertaken || cause != nil && !ownPiece {
			sh.in.repeats.AddDiscarded(b.takeCalls())
		}
	}
	defer context.AfterFunc(ctx, discardIfOvertaken)() // The run may end before the handler returns.
	if err = cmp.Or(b.handle(ctx), context.Cause(ctx)); err == nil {
		outputs, err = b.outputs(ownPiece)
	}
	discardIfOvertaken()
	if calls = b.takeCalls(); err != nil {
		return nil, calls, err
	}
	units := b.units()
	sh.in.mu.Lock()
	defer sh.in.mu.Unlock()
	sh.learn(b, int(b.Records[0].lines()))
	sh.time(r, units, b.bytes, b.began, time.Since(b.began))
	return outputs, calls, nil
}

// batchOf makes a batch that no handler loop has taken.
func (in *Inlet) batchOf(records []wire.Record, trees []*tree, trailed bool) *Batch {
	b := &Batch{in: in, outlet: in.cfg.Outlet, intake: plainIntake{}, trailed: trailed, began: time.Now()}
	for i := range records {
		b.add(&records[i], trees[i])
		b.Records[i].ID.Sum = xxh3.Hash(records[i].Body)
		b.shares[i].of.Redelivered = records[i].Suspect
	}
	return b
}

// inputs returns the records of the batch as they came.
func (b *Batch) inputs() []wire.Record {
	b.mu.Lock()
	defer b.mu.Unlock()
	records := make([]wire.Record, b.Len())
	for i, r := range b.Records {
		records[i] = wire.Record{
			Source: r.ID.Source, Gen: r.ID.Gen, Claim: b.claims[i], Seq: r.ID.Seq, Path: r.ID.Path, Attempt: uint64(r.Attempt),
			Trail: b.emitters[i].trail, At: b.emitters[i].at, Key: r.Key, Body: r.Body, Header: r.Header,
			Suspect: r.Calls.Redelivered(), // A loan has no lineage, which older nodes could not read.
		}
	}
	return records
}

// outputs returns copies of what a batch has kept. Unless letters is set, it fails if these have a dead letter.
func (b *Batch) outputs(letters bool) (outputs []wire.Record, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, e := range b.emitters {
		if e.has {
			e.kept = append(e.kept, e.held)
		}
		dead := e.unrouted != nil || slices.ContainsFunc(e.kept, func(o Out) bool { return o.Port == PortDead })
		if e.nack != nil || dead && !letters {
			return nil, cmp.Or(e.nack, errAside)
		}
		for k, o := range slices.Concat(e.kept, e.unrouted) {
			outputs = append(outputs, carriedOutput(i, o, e.notes[k]))
		}
	}
	return outputs, nil
}

// carriedOutput returns a copy of an output of record i, as it travels.
func carriedOutput(i int, o Out, note trail) wire.Record {
	return wire.Record{
		Seq: uint64(i), Path: uint64(len(o.Port)), Attempt: 1, Trail: note,
		Key: bytes.Clone(o.Key), Body: append([]byte(o.Port), o.Body...), Header: o.Header,
	}
}

// replay emits an output that was made aside. No handler has the emitter.
func (e *emitter) replay(ctx context.Context, r *wire.Record) error {
	if err := e.Emit(ctx, outOf(r)); err != nil || r.Trail == nil {
		return err
	}
	if e.notes == nil {
		e.notes = make(map[int]trail)
	}
	e.notes[e.ordinal] = r.Trail
	return nil
}
