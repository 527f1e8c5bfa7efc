package operator

import (
	"bytes"
	"context"
	"encoding/binary"

	"weir/internal/base/varint"
	"weir/internal/record/docbuffer"
	"weir/internal/state/store"
	"weir/stream"
)

// outboxTap is the output half of a stateful step. The input half is a sink, which applies records to the operator and
// commits their output to the outbox, a queue in the operator's store. The embedded instance is the state that both
// halves share.
//
// outboxTap reads the outbox. Since it reads only committed entries, a new owner of the store emits the same records
// under the same sequence numbers. Consecutive entries are stored together under one key, as a page. An entry is either a
// record or an annotation, which is metadata that the operator wants downstream roles to see.
//
// outboxTap implements stream.SpoolTap, the interface through which the runner reads any role with state. That
// interface was designed for whole-input roles, which run a program over their input, either at its end or once per
// period of time. An operator has neither a program nor periods, so some of the methods have little to do here.
type outboxTap struct{ *instance }

func (t *outboxTap) Partitions(context.Context) ([]string, error) { return []string{"output"}, nil }

func (t *outboxTap) Open(_ context.Context, _ string, pos stream.Position) (stream.Reader, error) {
	n := entriesBefore(pos)
	if !t.outbox.seek(n) {
		return nil, ErrDamaged
	}
	// The new reader will also read the output of any records that arrived after the end of the input, so those no longer
	// count as unfinished work. Cut clears the flag that says that they do, inputReopened.
	t.Cut()
	// A position is an entry number in 8 bytes, followed by the latest annotation.
	return &outboxReader{instance: t.instance, next: n, pos: append(make([]byte, 8), AnnotationOf(pos)...)}, nil
}

// End signals that all input has arrived.
func (t *outboxTap) End() { t.Ending()() }

// Ending is End in two phases. The caller calls Ending, checks that no more input is expected, and then calls the returned
// function. That function signals the end, unless the sink has received records in the meantime, which would make the
// check out of date.
func (t *outboxTap) Ending() func() {
	t.mu.Lock()
	defer t.mu.Unlock()
	writes := t.writeCount
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if !t.inputEnded && t.writeCount == writes {
			t.inputEnded = true
			t.inputReopened = false
			t.requestAdvanceLocked()
		}
	}
}

// MarkLastRun makes the next end of the input also emit what the operator has kept for a later run, such as the open windows
// of a tap with `until: end`. Further input cancels that.
func (t *outboxTap) MarkLastRun() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.isLastRun {
		t.isLastRun = true
		t.reopenInputLocked()
	}
}

// Late returns a channel that is signaled when records arrive after the end of the input.
func (t *outboxTap) Late() <-chan struct{} { return t.lateRecords }

// Kept reports whether the store is durable.
func (t *outboxTap) Kept() bool { return t.cfg.Kept() }

// Periodic reports whether the role produces output before its input ends, which is always true of an operator. Before a
// node leaves the cluster, the runner reads all remaining output of such roles, in this case the rest of the outbox.
func (t *outboxTap) Periodic() bool { return true }

// Cut ends the current period of a periodic role. An operator has no periods, so Cut only clears inputReopened, which
// says that records have arrived after the end of the input.
func (t *outboxTap) Cut() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inputReopened = false
}

// Holds reports the unfinished work: whether input awaits a result, and whether output is unread. Records that arrived
// after the end of the input await a result even if they have no output yet, because a step that aggregates them into
// time windows emits its totals only when the input ends again.
func (t *outboxTap) Holds() (openInput, unreadOutput bool) {
	_, unreadOutput = t.outbox.unreadOutput()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.inputReopened, unreadOutput
}

// Waits returns, for status output, the input that is queued for a program. There is none, because an operator applies
// its input immediately.
func (t *outboxTap) Waits() (bytes int64, schedule, failure string) { return 0, "", "" }

// maxSingleDeletes is how many outbox entries are deleted one by one. Deleting a range makes the store flush its memory,
// which costs a slow flow far more than its lines do.
const maxSingleDeletes = 16

// Forget deletes the outbox pages before a position, from which no reader will start again.
func (t *outboxTap) Forget(pos stream.Position) {
	t.outbox.setAcked(entriesBefore(pos))
	if from, to := t.outbox.takeDeletableRange(entriesBefore(pos)); from < to {
		var b store.Batch
		// A page's key is the number that follows its last entry.
		if to-from > maxSingleDeletes {
			b.DeleteRange(makeKey(keyOutbox, from+1), makeKey(keyOutbox, to+1))
		} else {
			for n := from + 1; n <= to; n++ {
				b.Delete(makeKey(keyOutbox, n))
			}
		}
		_ = t.commitOrStop(&b) // On an error the instance stops, and the sink reports why.
	}
}

// Note durably stores a small, opaque value in the operator's store. The runner uses it to record where to resume.
func (t *outboxTap) Note(metadata []byte) error {
	var b store.Batch
	b.Set([]byte{keyRunnerMetadata}, metadata)
	if err := t.commitOrStop(&b); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.runnerMetadata = bytes.Clone(metadata)
	return nil
}

// Noted returns the value that Note has stored, or nil.
func (t *outboxTap) Noted() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.runnerMetadata
}

// commitOrStop commits a batch outside of the operator's transactions, and stops the instance if that fails.
func (t *outboxTap) commitOrStop(b *store.Batch) error {
	err := t.store.Commit(t.ctx, b)
	if err != nil {
		t.cancel(err)
	}
	return err
}

// outboxReader reads the outbox page by page. It emits no record for an annotation, which the operator has added with
// Tx.Annotate. Instead it includes the annotation in the positions of all later records, where downstream roles read it.
type outboxReader struct {
	*instance
	next   uint64          // the number of the next entry
	pos    stream.Position // next in 8 bytes, followed by the latest annotation
	buffer []byte          // the current page
	page   valueDecoder    // decodes buffer, and is positioned at the next entry
}

func (r *outboxReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if len(r.page.Rest) == 0 {
		if err := r.outbox.awaitEntry(ctx, r.next); err != nil {
			return stream.Out{}, nil, err
		}
		if err := r.loadPage(); err != nil {
			return stream.Out{}, nil, r.failAndWait(ctx, err) // stops the instance, and waits until ctx is done
		}
	}
	kind := r.page.Uvarint()
	out := r.page.readRecord()
	if r.page.err() != nil {
		return stream.Out{}, nil, r.page.err()
	}
	r.next++
	binary.BigEndian.PutUint64(r.pos, r.next)
	if kind == entryAnnotation {
		r.pos = append(r.pos[:8], out.Body...)
		return stream.Out{}, r.pos, stream.ErrGap // ErrGap says that the entry uses up a sequence number, but has no record.
	}
	if out.Port != "" && !r.cfg.HasEdge(out.Port) { // The port has lost its edge since the entry was committed.
		return stream.Out{}, r.pos, stream.ErrGap
	}
	out.Body, out.Header, out.Buffers = docbuffer.Unpack(out.Body, out.Header)
	return out, r.pos, nil
}

// loadPage reads the page that contains the next entry, and skips the entries before that one.
func (r *outboxReader) loadPage() error {
	r.buffer = r.buffer[:0]
	err := r.store.Scan(makeKey(keyOutbox, r.next+1), []byte{keyOutbox + 1}, func(_, value []byte) bool {
		r.buffer = append(r.buffer, value...)
		return false
	})
	r.page = valueDecoder{varint.Reader{Rest: r.buffer}}
	entryNum := r.page.Uvarint() // A page starts with the number of its first entry.
	if entryNum > r.next {
		return ErrDamaged
	}
	for ; entryNum < r.next && r.page.err() == nil; entryNum++ {
		r.page.Uvarint()
		r.page.readRecord()
	}
	if err != nil {
		return err
	}
	return r.page.err()
}

// Acked implements stream.AckedReader.
func (r *outboxReader) Acked(pos stream.Position) { r.outbox.setAcked(entriesBefore(pos)) }

// Done ignores the outcome of a single record, because Acked receives the cumulative position.
func (r *outboxReader) Done(stream.Position, error) {}
func (r *outboxReader) Close() error                { return nil }
