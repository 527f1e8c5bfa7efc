package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// Dead letters: a record that a role cannot handle leaves by the port dead. Where no edge starts there, InletConfig.Dead
// keeps it. The record is acked when its letter is kept. Meanwhile other records go on.

const (
	// PortDead is the port by which records leave that a role cannot handle.
	PortDead = "dead"
	// PortErr is the port by which the lines leave that a program writes to stderr. Where no edge starts there, they are
	// not kept.
	PortErr = "err"
	// lettersMax is how many letters of an inlet wait to be kept at once. The next one blocks the handler loop that made
	// it. It is enough to share a store's fsync, and little memory.
	lettersMax = 16
	// letterReasonMax is how many bytes of a reason go into a header. The reason is cut down to letterReasonMin before
	// the record's own headers are dropped.
	letterReasonMax = 1 << 10
	letterReasonMin = 128
	// letterOrdinal is the ordinal of a record that leaves by the port dead. Unrouted outputs have the ordinals below it,
	// other outputs those from 0 on.
	letterOrdinal = -1
	// errOrdinal is the least ordinal of an unrouted output. Outputs at the port err have those below it.
	errOrdinal = letterOrdinal - unroutedMax
)

// Headers of a record that leaves by the port dead. HeaderReason is also what a handler may give an
// output as the reason for which it is a dead letter.
const (
	HeaderReason   = "weir-reason"
	HeaderRole     = "weir-role"
	HeaderAttempts = "weir-attempts"
)

// letter is a dead letter on its way to its place.
type letter struct {
	Letter
	claim uint64
	t     *tree // of its record; the letter counts as an output of it
	trail trail // of its record
}

// deadLetters brings the dead letters of an inlet to their place. At most lettersMax letters, or bundles of them, are on their way.
// It is safe for concurrent use.
type deadLetters struct {
	cfg     *InletConfig
	running *sync.WaitGroup // Inlet.Run waits for it
	waiting chan struct{}   // a semaphore: its length is how many letters wait
	made    atomic.Uint64
}

// wanted reports whether there is a place for dead letters at all.
func (d *deadLetters) wanted() bool {
	return d.cfg.Dead != nil || d.cfg.Outlet != nil && d.cfg.Outlet.carries(PortDead)
}

// add makes a dead letter of record i of a batch, which it copies, and brings it to its place. It waits only where
// too many letters wait.
func (d *deadLetters) add(ctx context.Context, b *Batch, i int, rec Record, err error) {
	rec.Body, rec.Key, rec.Header = slices.Clone(rec.Body), slices.Clone(rec.Key), maps.Clone(rec.Header)
	l := b.letter(i, rec, err)
	if !handledPartly(err) { // else the outputs have the record's place
		l.trail = slices.Clone(b.emitters[i].trail)
	}
	if x := b.emitters[i].group; x != nil {
		l.Fork = x.keptAs
	} else if rec.Port == "" {
		l.place(l.trail)
	}
	atomic.AddInt32(&l.t.left, 1)
	if wait.Acquire(ctx, d.waiting) != nil {
		return // never acked: the end of its link gives it back
	}
	d.running.Go(func() { // ended by ctx or a place
		defer d.leave()
		if d.post(ctx, l) == nil {
			d.cfg.Budget.slabs.done(l.t)
		}
	})
}

// letter returns a letter without a trail for rec, which is record i or a part of it.
func (b *Batch) letter(i int, rec Record, err error) *letter {
	r, _ := b.trees[i].link()
	l := &letter{t: b.trees[i], claim: b.claims[i], Letter: Letter{
		Pipeline: r.hello.Pipeline, Role: b.in.cfg.Role, Record: rec, Reason: err.Error(),
	}}
	var said interface{ Stderr() string }
	if errors.As(err, &said) {
		l.Stderr = said.Stderr()
	}
	return l
}

func (d *deadLetters) leave() { <-d.waiting }

// post brings a letter to its place. Where there is none, it stops the run.
func (d *deadLetters) post(ctx context.Context, l *letter) error {
	err := d.deliver(ctx, l)
	switch {
	case err == nil:
		d.made.Add(1)
	case ctx.Err() == nil:
		l.t.stop(wire.Nack{Reason: fmt.Sprintf("role %s has no place for a dead letter: %v", d.cfg.Role, err)})
	}
	return err
}

// addUnrouted makes dead letters of what was made of record i for ports without an edge. They have IDs as other
// outputs of the record do.
func (d *deadLetters) addUnrouted(ctx context.Context, b *Batch, i int) {
	for k, o := range b.emitters[i].unrouted {
		rec := b.Records[i]
		rec.ID.Path = childPath(rec.ID.Path, b.outlet.path, letterOrdinal-1-k, false)
		rec.ID.Sum = xxh3.Hash(o.Body)
		rec.Out = o
		reason := cmp.Or(o.Header[HeaderReason], fmt.Sprintf("no edge starts at port %s of role %s", o.Port, d.cfg.Role))
		d.add(ctx, b, i, rec, errors.New(reason))
	}
}

// deliver hands a letter on: by the port dead where an edge starts there, unless the letter is an output for another
// port, else to Config.Dead. The parts of a fork together may be too large for an edge.
func (d *deadLetters) deliver(ctx context.Context, l *letter) error {
	o := d.cfg.Outlet
	if o == nil || l.Record.Port != "" {
		return d.store(ctx, l)
	}
	id := &l.Record.ID
	it := item{port: PortDead, parent: parent{t: l.t}, rec: wire.Record{
		Source: id.Source, Gen: id.Gen, Claim: l.claim, Seq: id.Seq,
		Path:    childPath(id.Path, o.path, letterOrdinal, true),
		Attempt: 1,
	}}
	it.at = place{of: l.trail, tombstone: tombstoneLetter, last: true}
	if o.carries(PortDead) && len(l.Record.Body) <= o.cfg.RecordMax {
		it := it
		it.rec.Key, it.rec.Body, it.rec.Header = l.Record.Key, l.Record.Body, l.header()
		if err := o.emit(ctx, []item{it}); !errors.Is(err, ErrNoEdge) {
			return err
		}
	}
	if err := d.store(ctx, l); err != nil || l.trail == nil {
		return err
	}
	it.at.none = true
	return o.emit(ctx, []item{it})
}

func (d *deadLetters) store(ctx context.Context, l *letter) error {
	if d.cfg.Dead == nil {
		return fmt.Errorf("port %s: %w", PortDead, ErrNoEdge)
	}
	return d.cfg.Dead(ctx, l.Letter)
}

// header returns the record's headers, with the reason for the letter. Where that is more than a record may have, it cuts the
// reason first, and then drops the record's own headers.
func (l *letter) header() map[string]string {
	reason := l.Reason[:min(len(l.Reason), letterReasonMax)]
	own := l.Record.Header
	for {
		h := map[string]string{HeaderRole: l.Role, HeaderAttempts: strconv.Itoa(l.Record.Attempt), HeaderReason: reason}
		for k, v := range own {
			if _, ours := h[k]; !ours {
				h[k] = v
			}
		}
		r := wire.Record{Header: h}
		switch {
		case r.Check() == nil:
			return h
		case len(reason) > letterReasonMin:
			reason = reason[:max(len(reason)/2, letterReasonMin)]
		case own != nil:
			own = nil
		default:
			return nil
		}
	}
}
