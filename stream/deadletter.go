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
	"weir/stream/internal/acktrack"
	"weir/stream/internal/idpath"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// A dead letter is a record that a role cannot handle. It leaves through the port "dead" if an edge starts there, and
// is otherwise passed to the dead letter store, InletConfig.Dead. The dead letter counts as an output of its record, so
// the record is acked only when the dead letter is durable. Other records continue in the meantime.

const (
	// PortDead is the port through which dead letters leave a role.
	PortDead = "dead"
	// PortErr is the port for the lines that a program writes to stderr. If no edge starts there, the lines are
	// discarded.
	PortErr = "err"
	// maxPendingDeadLetters limits the dead letters that an inlet writes concurrently. A further one blocks the goroutine
	// that runs the handler. The limit is high enough to share a store's fsync, and needs little memory.
	maxPendingDeadLetters = 16
	// maxReasonBytes limits the reason in a dead letter's header. If the headers are too large, the reason is truncated
	// down to minReasonBytes before the record's own headers are dropped.
	maxReasonBytes = 1 << 10
	minReasonBytes = 128
	// An output's ID includes its ordinal, its number among the outputs of its input record. Regular outputs have ordinals
	// from 0 up. deadLetterOrdinal is the ordinal of a record that leaves through PortDead. Unrouted outputs, whose port has
	// no edge, have those below it.
	deadLetterOrdinal = -1
	// minUnroutedOrdinal is the lowest ordinal of an output for a port without an edge. Outputs at PortErr have the
	// ordinals below it.
	minUnroutedOrdinal = deadLetterOrdinal - maxUnroutedOutputs
)

// The headers of a record that leaves through PortDead. A handler may also set HeaderReason on an output, to explain
// why that output is a dead letter.
const (
	HeaderReason   = "weir-reason"
	HeaderRole     = "weir-role"
	HeaderAttempts = "weir-attempts"
)

// pendingDeadLetter is a dead letter that is being written.
type pendingDeadLetter struct {
	Letter
	claim   uint64            // the fencing token under which the tap read the record
	tracker *acktrack.Tracker // counts the failed record's unacked outputs, of which the dead letter is one
	seqPath seqpath.Path      // the record's position at a downstream merge or ordered role, or nil
	// redelivered means that a lost node may have sent the same dead letter through PortDead.
	redelivered bool
	isAdmitted  bool // InletConfig.AdmitDeadLetter has been called
}

// deadLetterWriter writes the dead letters of an inlet to their destination. At most maxPendingDeadLetters writes are in
// progress at a time. It is safe for concurrent use.
type deadLetterWriter struct {
	cfg     *InletConfig
	wg      *sync.WaitGroup // Inlet.Run waits for it
	sem     chan struct{}   // semaphore; its length is the number of writes in progress
	written atomic.Uint64
}

// hasDestination reports whether the role has a dead letter store or an edge at PortDead.
func (w *deadLetterWriter) hasDestination() bool { return w.cfg.Dead != nil || w.usesPort() }

// usesPort reports whether dead letters leave through PortDead, because an edge starts there.
func (w *deadLetterWriter) usesPort() bool {
	return w.cfg.Outlet != nil && w.cfg.Outlet.hasOpenEdge(PortDead)
}

// reportIfDeadLetter calls OutletConfig.OnDeadLetter if item is a record for PortDead.
func (o *Outlet) reportIfDeadLetter(item *outputItem) {
	if o.cfg.OnDeadLetter != nil && item.port == PortDead && !item.pos.NoOutput {
		o.cfg.OnDeadLetter(Out{Body: item.rec.Body, Header: item.rec.Header})
	}
}

// admit reports whether a dead letter may be written. A record is left for the next run only if mayReject says that no
// part of it has succeeded, because that run would repeat the part.
func (w *deadLetterWriter) admit(l *pendingDeadLetter, mayReject bool) bool {
	isUnlimited := w.cfg.AdmitDeadLetter == nil || l.Record.Port == "" && w.usesPort()
	l.isAdmitted = l.isAdmitted || isUnlimited || w.cfg.AdmitDeadLetter(l.Letter, mayReject)
	return l.isAdmitted
}

// writeAsync copies rec, which derives from record i of b, and writes it as a dead letter in a new goroutine. It blocks
// only while too many dead letters are pending. It reports false if the dead letter is not admitted.
func (w *deadLetterWriter) writeAsync(ctx context.Context, b *Batch, i int, rec Record, err error) bool {
	rec.Body, rec.Key, rec.Header = slices.Clone(rec.Body), slices.Clone(rec.Key), maps.Clone(rec.Header)
	l := b.newDeadLetter(i, rec, err)
	if !w.admit(l, rec.Port == "" && !isPartialFailure(err)) {
		return false
	}
	// The dead letter takes the record's place in the sequence path, so that a downstream merge or ordered role does not
	// wait for the record. If only some of its lines failed, the outputs of the other lines take that place instead.
	if !isPartialFailure(err) {
		l.seqPath = slices.Clone(b.emitters[i].seqPath)
	}
	// group is set if the record is the result of a merge.
	if group := b.emitters[i].group; group != nil {
		l.Fork = group.storedForkName // lets a replay find the stored parts of the merged record
	} else if rec.Port == "" { // The dead letter is the input record itself, not an unrouted output.
		l.setForkPosition(l.seqPath)
	}
	atomic.AddInt32(&l.tracker.Refs, 1)
	if wait.Acquire(ctx, w.sem) != nil {
		return true // the record stays unacked, and is redelivered when its link closes
	}
	w.wg.Go(func() { // exits when the dead letter is stored or ctx is done
		defer w.releasePermit()
		if w.writeOrStopRun(ctx, l) == nil {
			w.cfg.Budget.slabs.ReleaseOne(l.tracker) // Drop the reference added above. Dropping the last one acks the record.
		}
	})
	return true
}

// newDeadLetter returns a dead letter, without a sequence path, for rec, which is record i or a part of it.
func (b *Batch) newDeadLetter(i int, rec Record, err error) *pendingDeadLetter {
	r, _ := inboundLink(b.trackers[i]) // the link's receiver, whose handshake (hello) names the pipeline
	l := &pendingDeadLetter{tracker: b.trackers[i], claim: b.claims[i], Letter: Letter{
		Pipeline: r.hello.Pipeline, Role: b.inlet.cfg.Role, Record: rec, Reason: err.Error(), Cause: err,
	}}
	l.redelivered = b.lineage(i).Redelivered
	var withStderr interface{ Stderr() string }
	if errors.As(err, &withStderr) {
		l.Stderr = withStderr.Stderr()
	}
	return l
}

func (w *deadLetterWriter) releasePermit() { <-w.sem }

// writeOrStopRun writes a dead letter. If that fails, it asks the record's sender to stop the run.
func (w *deadLetterWriter) writeOrStopRun(ctx context.Context, l *pendingDeadLetter) error {
	w.admit(l, false)
	err := w.deliver(ctx, l)
	switch {
	case err == nil:
		w.written.Add(1)
	case ctx.Err() == nil:
		stopRun(l.tracker, wire.Nack{Reason: fmt.Sprintf("role %s cannot store a dead letter: %v", w.cfg.Role, err)})
	}
	return err
}

// writeUnrouted creates dead letters from the outputs of record i whose ports have no edge. Like regular outputs, they
// get IDs that derive from the record's ID.
func (w *deadLetterWriter) writeUnrouted(ctx context.Context, b *Batch, i int) {
	for k, o := range b.emitters[i].unrouted {
		rec := b.Records[i]
		// ID.Path is a hash that tells apart the descendants of one source record. The argument false means that this is not
		// the input's last output. Sum is the hash of the body.
		rec.ID.Path = idpath.Child(rec.ID.Path, b.outlet.roleHash, deadLetterOrdinal-1-k, false)
		rec.ID.Sum = xxh3.Hash(o.Body)
		rec.Out = o
		reason := cmp.Or(o.Header[HeaderReason], fmt.Sprintf("no edge starts at port %s of role %s", o.Port, w.cfg.Role))
		w.writeAsync(ctx, b, i, rec, errors.New(reason))
	}
}

// deliver sends a dead letter through PortDead if an edge starts there. It uses the dead letter store instead if there
// is no such edge, if the dead letter is an output for another port, or if it is too large for an edge, as the joined
// parts of a fork may be. If the record goes to the store while a downstream merge or ordered role is waiting for it,
// deliver sends that role a tombstone.
func (w *deadLetterWriter) deliver(ctx context.Context, l *pendingDeadLetter) error {
	o := w.cfg.Outlet
	if o == nil || l.Record.Port != "" {
		return w.writeToStore(ctx, l)
	}
	id := &l.Record.ID
	item := outputItem{port: PortDead, ackParent: ackParent{tracker: l.tracker}, rec: wire.Record{
		Source: id.Source, Gen: id.Gen, Claim: l.claim, Seq: id.Seq,
		Path:    idpath.Child(id.Path, o.roleHash, deadLetterOrdinal, true), // true: the record's last output
		Attempt: 1, Lineage: wire.Lineage{Redelivered: l.redelivered},
	}}
	item.pos = seqpath.Position{ParentPath: l.seqPath, TombstoneKind: seqpath.TombstoneDeadLetter, Last: true}
	if o.hasOpenEdge(PortDead) && len(l.Record.Body) <= o.cfg.RecordMax { // RecordMax is the largest body, in bytes
		item := item
		item.rec.Key, item.rec.Body, item.rec.Header = l.Record.Key, l.Record.Body, l.buildHeader()
		if err := o.emit(ctx, []outputItem{item}); !errors.Is(err, ErrNoEdge) {
			return err
		}
	}
	if err := w.writeToStore(ctx, l); err != nil || l.seqPath == nil {
		return err
	}
	item.pos.NoOutput = true // Send only the tombstone.
	return o.emit(ctx, []outputItem{item})
}

func (w *deadLetterWriter) writeToStore(ctx context.Context, l *pendingDeadLetter) error {
	if w.cfg.Dead == nil {
		return fmt.Errorf("port %s: %w", PortDead, ErrNoEdge)
	}
	return w.cfg.Dead(ctx, l.Letter)
}

// buildHeader returns the record's headers, together with those that describe the failure. If that exceeds the size
// limit for headers, it first truncates the reason, and then drops the record's own headers.
func (l *pendingDeadLetter) buildHeader() map[string]string {
	reason := l.Reason[:min(len(l.Reason), maxReasonBytes)]
	original := l.Record.Header
	for {
		h := map[string]string{HeaderRole: l.Role, HeaderAttempts: strconv.Itoa(l.Record.Attempt), HeaderReason: reason}
		for k, v := range original {
			if _, reserved := h[k]; !reserved {
				h[k] = v
			}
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
