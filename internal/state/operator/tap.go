package operator

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"

	"weir/internal/state/store"
	"weir/stream"
)

// tap is the half that reads the outbox. It is a stream.SpoolTap.
type tap struct{ *instance }

func (t *tap) Partitions(context.Context) ([]string, error) { return []string{"output"}, nil }

func (t *tap) Open(_ context.Context, _ string, at stream.Position) (stream.Reader, error) {
	n := numberOf(at)
	if !t.outbox.seek(n) {
		return nil, ErrDamaged
	}
	t.outbox.setAcked(n)
	t.Cut()
	return &reader{instance: t.instance, next: n, at: append(make([]byte, 8), StampOf(at)...)}, nil
}

func (t *tap) End() { t.Ending()() }

func (t *tap) Ending() func() {
	t.mu.Lock()
	defer t.mu.Unlock()
	writes := t.writes
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if !t.ended && t.writes == writes {
			t.ended = true
			t.unseen = false
			t.setDueLocked()
		}
	}
}

func (t *tap) Late() <-chan struct{} { return t.late }
func (t *tap) Kept() bool            { return t.cfg.Kept() }

// Periodic is true, so that a node that leaves reads the outbox to its end.
func (t *tap) Periodic() bool { return true }

// Cut has no period to end, so it only makes Holds forget the open input.
func (t *tap) Cut() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unseen = false
}

// Holds calls records after the end open input, even without output. A window emits their rows only at the next end.
func (t *tap) Holds() (open, cut bool) {
	_, cut = t.outbox.backlog()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unseen, cut
}

// Waits returns nothing, since no input waits for a program.
func (t *tap) Waits() (bytes int64, when, fault string) { return 0, "", "" }

func (t *tap) Forget(at stream.Position) {
	t.outbox.setAcked(numberOf(at))
	if from, to := t.outbox.forget(numberOf(at)); from < to {
		var b store.Batch
		b.DeleteRange(key(keyOutbox, from+1), key(keyOutbox, to+1))
		_ = t.commit(&b) // Run reports the error.
	}
}

func (t *tap) Note(note []byte) error {
	var b store.Batch
	b.Set([]byte{keyNote}, note)
	if err := t.commit(&b); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.note = bytes.Clone(note)
	return nil
}

func (t *tap) Noted() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.note
}

func (t *tap) commit(b *store.Batch) error {
	err := t.store.Commit(t.life, b)
	if err != nil {
		t.end(err)
	}
	return err
}

// reader reads the outbox page by page.
type reader struct {
	*instance
	next   uint64
	at     stream.Position // the number of the next entry, and the last stamp
	buffer []byte
	page   decoder // of buffer, at the next entry
}

func (r *reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if len(r.page.rest) == 0 {
		if err := r.outbox.await(ctx, r.next); err != nil {
			return stream.Out{}, nil, err
		}
		if err := r.load(); err != nil {
			return stream.Out{}, nil, r.halt(ctx, err)
		}
	}
	kind := r.page.number()
	out := r.page.out()
	if r.page.err != nil {
		return stream.Out{}, nil, r.page.err
	}
	r.next++
	binary.BigEndian.PutUint64(r.at, r.next)
	if kind == entryStamp {
		r.at = append(r.at[:8], out.Body...)
		return stream.Out{}, r.at, stream.ErrGap
	}
	if out.Port != "" && !r.cfg.HasEdge(out.Port) { // The graph has changed since the commit.
		return stream.Out{}, r.at, stream.ErrGap
	}
	return out, r.at, nil
}

// load reads the page that has the next entry.
func (r *reader) load() error {
	r.buffer = r.buffer[:0]
	err := r.store.Scan(key(keyOutbox, r.next+1), []byte{keyOutbox + 1}, func(_, value []byte) bool {
		r.buffer = append(r.buffer, value...)
		return false
	})
	r.page = decoder{rest: r.buffer}
	n := r.page.number()
	if n > r.next {
		return ErrDamaged
	}
	for ; n < r.next && r.page.err == nil; n++ {
		r.page.number()
		r.page.out()
	}
	return cmp.Or(err, r.page.err)
}

// Acked implements stream.AckedReader.
func (r *reader) Acked(at stream.Position) { r.outbox.setAcked(numberOf(at)) }

func (r *reader) Done(stream.Position, error) {}
func (r *reader) Close() error                { return nil }
