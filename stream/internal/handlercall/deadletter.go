package handlercall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/record/docbuffer"
	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/assembly"
	"weir/stream/internal/errclass"
	"weir/stream/internal/idpath"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/seqpath"
	"weir/stream/send"
	"weir/stream/wire"
)

// A dead letter is a record that a role cannot handle. It leaves through the port "dead" if an edge starts there, and
// is otherwise passed to the dead letter store, Config.StoreDeadLetter. The dead letter counts as an output of its record, so
// the record is acked only when the dead letter is durable. Other records continue in the meantime.

const (
	// maxPendingDeadLetters limits the dead letters that an inlet writes concurrently. A further one blocks the goroutine
	// that runs the handler. The limit is high enough to share a store's fsync, and needs little memory.
	maxPendingDeadLetters = 16
	// MaxReasonBytes limits the reason in a dead letter's header. If the headers are too large, the reason is truncated
	// down to minReasonBytes before the record's own headers are dropped.
	MaxReasonBytes = 1 << 10
	minReasonBytes = 128
	// An output's ID includes its ordinal, its number among the outputs of its input record. Regular outputs have ordinals
	// from 0 up. deadLetterOrdinal is the ordinal of a record that leaves through PortDead. Unrouted outputs, whose port has
	// no edge, have those below it.
	deadLetterOrdinal = -1
	// minUnroutedOrdinal is the lowest ordinal of an output for a port without an edge. Outputs at PortErr have the
	// ordinals below it.
	minUnroutedOrdinal = deadLetterOrdinal - maxUnroutedOutputs
)

// pendingDeadLetter is a dead letter that is being written.
type pendingDeadLetter struct {
	stream.Letter
	claim   uint64            // the fencing token under which the tap read the record
	tracker *acktrack.Tracker // counts the failed record's unacked outputs, of which the dead letter is one
	seqPath seqpath.Path      // the record's position at a downstream merge or ordered role, or nil
	// redelivered means that a lost node may have sent the same dead letter through PortDead.
	redelivered bool
	isAdmitted  bool // Config.AdmitDeadLetter has been called
}

// DeadLetterWriter writes the dead letters of an inlet to their destination. At most maxPendingDeadLetters writes are in
// progress at a time. It is safe for concurrent use.
type DeadLetterWriter struct {
	cfg     *Config
	sem     chan struct{} // semaphore; its length is the number of writes in progress
	written atomic.Uint64
}

// HasDestination reports whether the role has a dead letter store or an edge at PortDead.
func (w *DeadLetterWriter) HasDestination() bool { return w.cfg.StoreDeadLetter != nil || w.UsesPort() }

// UsesPort reports whether dead letters leave through PortDead, because an edge starts there.
func (w *DeadLetterWriter) UsesPort() bool {
	return w.cfg.Outlet != nil && w.cfg.Outlet.HasOpenEdge(stream.PortDead)
}

// Pending returns the number of writes in progress.
func (w *DeadLetterWriter) Pending() int { return len(w.sem) }

// Written returns the number of dead letters that have been written.
func (w *DeadLetterWriter) Written() uint64 { return w.written.Load() }

// StoreAllAsync passes letters to store in a new goroutine, which counts as one write. Once all are stored, it releases one
// reference of each tracker.
func (w *DeadLetterWriter) StoreAllAsync(ctx context.Context, letters []stream.Letter, store func(context.Context, stream.Letter) error,
	trackers []*acktrack.Tracker) {
	w.cfg.Goroutines.Go(func() { // exits when the letters are stored or ctx is done
		if wait.Acquire(ctx, w.sem) != nil {
			return
		}
		defer w.releasePermit()
		for _, l := range letters {
			if store(ctx, l) != nil {
				return
			}
		}
		for _, t := range trackers {
			w.cfg.Budget.Slabs.ReleaseOne(t) // acks the record if that was the last reference
		}
	})
}

// admit reports whether a dead letter may be written. A record is left for the next run only if mayReject says that no
// part of it has succeeded, because that run would repeat the part.
func (w *DeadLetterWriter) admit(l *pendingDeadLetter, mayReject bool) bool {
	isUnlimited := w.cfg.AdmitDeadLetter == nil || l.Record.Port == "" && w.UsesPort()
	l.isAdmitted = l.isAdmitted || isUnlimited || w.cfg.AdmitDeadLetter(l.Letter, mayReject)
	return l.isAdmitted
}

// WriteAsync copies rec, which derives from record i of b, and writes it as a dead letter in a new goroutine. It blocks
// only while too many dead letters are pending. It reports false if the dead letter is not admitted.
func (w *DeadLetterWriter) WriteAsync(ctx context.Context, b *Batch, i int, rec stream.Record, err error) bool {
	rec.Out = recordconv.Pack(rec.Out)
	rec.Body, rec.Key, rec.Header = slices.Clone(rec.Body), slices.Clone(rec.Key), maps.Clone(rec.Header)
	l := b.newDeadLetter(i, rec, err)
	if !w.admit(l, rec.Port == "" && errclass.BadLines(err) == nil) {
		return false
	}
	// The dead letter takes the record's place in the sequence path, so that a downstream merge or ordered role does not
	// wait for the record. If only some of its lines failed, the outputs of the other lines take that place instead.
	if errclass.BadLines(err) == nil {
		l.seqPath = slices.Clone(b.emitters[i].SeqPath)
	}
	// group is set if the record is the result of a merge.
	if group := b.emitters[i].Group; group != nil {
		l.Fork = group.StoredForkName() // lets a replay find the stored parts of the merged record
	} else if rec.Port == "" { // The dead letter is the input record itself, not an unrouted output.
		assembly.SetForkPosition(&l.Letter, l.seqPath)
	}
	atomic.AddInt32(&l.tracker.Refs, 1)
	if wait.Acquire(ctx, w.sem) != nil {
		return true // the record stays unacked, and is redelivered when its link closes
	}
	w.cfg.Goroutines.Go(func() { // exits when the dead letter is stored or ctx is done
		defer w.releasePermit()
		if w.writeOrStopRun(ctx, l) == nil {
			w.cfg.Budget.Slabs.ReleaseOne(l.tracker) // Drop the reference added above. Dropping the last one acks the record.
		}
	})
	return true
}

// newDeadLetter returns a dead letter, without a sequence path, for rec, which is record i or a part of it.
func (b *Batch) newDeadLetter(i int, rec stream.Record, err error) *pendingDeadLetter {
	pipeline, _ := b.role.Links.Origin(b.Trackers[i])
	l := &pendingDeadLetter{tracker: b.Trackers[i], claim: b.Claims[i], Letter: stream.Letter{
		Pipeline: pipeline, Role: b.role.Name, Record: rec, Reason: err.Error(), Cause: err,
	}}
	l.redelivered = b.Lineage(i).Redelivered
	var withStderr interface{ Stderr() string }
	if errors.As(err, &withStderr) {
		l.Stderr = withStderr.Stderr()
	}
	return l
}

func (w *DeadLetterWriter) releasePermit() { <-w.sem }

// writeOrStopRun writes a dead letter. If that fails, it asks the record's sender to stop the run.
func (w *DeadLetterWriter) writeOrStopRun(ctx context.Context, l *pendingDeadLetter) error {
	w.admit(l, false)
	err := w.deliver(ctx, l)
	switch {
	case err == nil:
		w.written.Add(1)
	case ctx.Err() == nil:
		w.cfg.Links.StopRun(l.tracker, wire.Nack{Reason: fmt.Sprintf("role %s cannot store a dead letter: %v", w.cfg.Name, err)})
	}
	return err
}

// WriteUnrouted creates dead letters from the outputs of record i whose ports have no edge. Like regular outputs, they
// get IDs that derive from the record's ID.
func (w *DeadLetterWriter) WriteUnrouted(ctx context.Context, b *Batch, i int) {
	for k, o := range b.emitters[i].unrouted {
		rec := b.Records[i]
		// ID.Path is a hash that tells apart the descendants of one source record. The argument false means that this is not
		// the input's last output. Sum is the hash of the body.
		rec.ID.Path = idpath.Child(rec.ID.Path, b.outlet.RoleHash(), deadLetterOrdinal-1-k, false)
		rec.ID.Sum = xxh3.Hash(o.Body)
		rec.Out = o
		reason := cmp.Or(o.Header[stream.HeaderReason], fmt.Sprintf("no edge starts at port %s of role %s", o.Port, w.cfg.Name))
		w.WriteAsync(ctx, b, i, rec, errors.New(reason))
	}
}

// deliver sends a dead letter through PortDead if an edge starts there. It uses the dead letter store instead if there
// is no such edge, if the dead letter is an output for another port, or if it is too large for an edge, as the joined
// parts of a fork may be. If the record goes to the store while a downstream merge or ordered role is waiting for it,
// deliver sends that role a tombstone.
func (w *DeadLetterWriter) deliver(ctx context.Context, l *pendingDeadLetter) error {
	o := w.cfg.Outlet
	if o == nil || l.Record.Port != "" {
		return w.writeToStore(ctx, l)
	}
	id := &l.Record.ID
	item := send.Output{Port: stream.PortDead, Tracker: l.tracker, Record: wire.Record{
		Source: id.Source, Gen: id.Gen, Claim: l.claim, Seq: id.Seq,
		Path:    idpath.Child(id.Path, o.RoleHash(), deadLetterOrdinal, true), // true: the record's last output
		Attempt: 1, Lineage: wire.Lineage{Redelivered: l.redelivered},
	}}
	item.Position = seqpath.Position{ParentPath: l.seqPath, TombstoneKind: seqpath.TombstoneDeadLetter, Last: true}
	if o.HasOpenEdge(stream.PortDead) && !docbuffer.IsLongerThan(l.Record.Body, l.Record.Header, o.Config().RecordMax) {
		item := item
		item.Record.Key, item.Record.Body, item.Record.Header = l.Record.Key, l.Record.Body, l.buildHeader()
		if err := o.Emit(ctx, []send.Output{item}); !errors.Is(err, stream.ErrNoEdge) {
			return err
		}
	}
	if err := w.writeToStore(ctx, l); err != nil || l.seqPath == nil {
		return err
	}
	item.Position.NoOutput = true // Send only the tombstone.
	return o.Emit(ctx, []send.Output{item})
}

func (w *DeadLetterWriter) writeToStore(ctx context.Context, l *pendingDeadLetter) error {
	if w.cfg.StoreDeadLetter == nil {
		return fmt.Errorf("port %s: %w", stream.PortDead, stream.ErrNoEdge)
	}
	return w.cfg.StoreDeadLetter(ctx, l.Letter)
}

// buildHeader returns the record's headers, together with those that describe the failure. If that exceeds the size
// limit for headers, it first truncates the reason, and then drops the record's own headers.
func (l *pendingDeadLetter) buildHeader() map[string]string {
	reason := l.Reason[:min(len(l.Reason), MaxReasonBytes)]
	original := l.Record.Header
	for {
		h := map[string]string{stream.HeaderRole: l.Role, stream.HeaderAttempts: strconv.Itoa(l.Record.Attempt), stream.HeaderReason: reason}
		for k, v := range original {
			if _, reserved := h[k]; !reserved {
				h[k] = v
			}
		}
		if docbuffer.IsMarked(l.Record.Body, l.Record.Header) { // The body cannot be read without its mark.
			h = docbuffer.Mark(h)
		}
		r := wire.Record{Header: h}
		switch {
		case r.Check() == nil: // the headers fit the size limit
			return h
		case len(reason) > minReasonBytes:
			reason = reason[:max(len(reason)/2, minReasonBytes)]
		case original != nil:
			original = nil
		default:
			return nil
		}
	}
}
