// Package operator runs a stateful step, such as dedupe or a window, with exactly-once effect. To the rest of weir, the
// step's role looks like a sink followed by a tap. The sink applies the incoming records to the step, and the tap reads the
// step's output from a stored queue, the outbox.
//
//	records ──> sink ──> Operator ──> one commit: the records' IDs, the state, the output, the failed lines
//	                                                                              └──> tap ──> records
//
// The failed lines are those that the step could not process, and that are to become dead letters. Because of the single
// commit, a record takes effect once, and an output has the same sequence number no matter which node emits it. DESIGN.md
// describes the stored format.
//
// The sink's Run method calls Operator.Advance in the background. It starts one more goroutine, which sends the acks that
// Config.HoldAcks has delayed.
package operator

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

// tickInterval is how often Operator.Advance is called while no input arrives. It lets the operator notice a silent or
// finished partition within half a second.
const tickInterval = 100 * time.Millisecond

// An Operator is the logic of a stateful step. Its methods are called one at a time, each with its own transaction.
// After an error it is never called again, so its in-memory state may safely run ahead of the store.
type Operator interface {
	// Apply processes new records of one source, in order.
	Apply(ctx context.Context, tx *Tx, records []stream.Record) error
	// Advance does a bounded amount of the work that no single record triggers, such as closing windows or expiring keys.
	// If work remains, it returns true, and is called again. It is the first method called. It is also called after each
	// Apply, after each new low-water mark, every tickInterval, and at the end of the input.
	Advance(ctx context.Context, tx *Tx) (more bool, err error)
}

// Windowed is implemented by an Operator that closes windows by event time. Its methods may be called from any
// goroutine.
type Windowed interface {
	Watermark() *state.Watermark
	// WarnOfLoss logs that the open windows will be lost. It is called when the role stops and its store is not durable.
	WarnOfLoss()
}

// Config describes the role in which an operator runs. All fields except CanUseState, HoldAcks and UntilAck are required.
type Config struct {
	Role string
	// Format is a fingerprint of the settings that determine the format and meaning of the stored state. New rejects a store
	// that was written with a different one, unless CanUseState accepts that.
	Format      string
	CanUseState func(format, storedFormat string) bool
	HasEdge     func(port string) bool // reports whether an edge starts at the named output port
	Kept        func() bool            // reports whether the state is kept durably, so that it survives this node
	HoldAcks    bool                   // ack a record only when its output is acked, because the output may be lost with the store
	// Some headers of a record, such as a job's ID, are valid only until the record is acked. UntilAck is the prefix of their
	// names. Such headers are removed from the output, unless HoldAcks keeps them valid by delaying the ack.
	UntilAck string
}

// instance is a running operator: the state that its sink and its tap share.
type instance struct {
	cfg          Config
	store        store.Store
	storedFormat string // returned by Tx.StoredFormat
	outbox       *outbox
	failedLines  *failedLineStore // lines that the operator failed on, stored until they have become dead letters
	droppedLines atomic.Uint64    // lines dropped as duplicates by committed transactions

	// ctx is canceled by the first error, and when the sink's Run returns. The tap's methods that commit have no context
	// parameter, and use this one.
	ctx              context.Context
	cancel           context.CancelCauseFunc
	advanceRequested chan struct{} // signaled when needsAdvance is set
	lateRecords      chan struct{} // signaled when records arrive after the end of the input; unrelated to event time

	// operatorLock protects operator and tx. It is a channel, so that waiting for it can be canceled.
	operatorLock chan struct{}
	operator     Operator
	tx           Tx

	mu         sync.Mutex
	writeCount uint64 // counts Write calls, so that a signal of the end of the input is ignored if a Write followed it
	inputEnded bool   // all input has arrived
	isLastRun  bool   // the state is about to be deleted, so nothing may be left for a later run
	// inputReopened means that records have arrived although the input had ended. It stays set until the tap is told to
	// start reading the outbox again.
	inputReopened   bool
	needsAdvance    bool                     // something has happened since the last Advance started
	pendingLowWater map[uint64]wire.LowWater // low-water marks received since the last Advance started, by source
	// runnerMetadata is a cached copy of an opaque value in the store, in which the node's runner records where to resume.
	runnerMetadata []byte
}

// errFormatMismatch rejects a store that holds the state of a step with different settings.
var errFormatMismatch = errors.New("it holds the state of a step with different settings: " +
	"run with the earlier file and variables, or start over with --from-start")

// New opens an operator over a store, and returns the tap and the sink of its role. The tap has the same interface as that
// of a whole-input role, stream.SpoolTap. The sink also implements state.StepSink: the caller must call its Run method in
// the background, and pass it the low-water marks.
func New(st store.Store, op Operator, cfg Config) (stream.SpoolTap, stream.Sink, error) {
	format, hasFormat, err := st.Get([]byte{keySettingsFingerprint})
	if err != nil {
		return nil, nil, err
	}
	if hasFormat && string(format) != cfg.Format && (cfg.CanUseState == nil || !cfg.CanUseState(cfg.Format, string(format))) {
		return nil, nil, &stream.ConfigError{Err: errFormatMismatch}
	}
	inst := &instance{
		cfg: cfg, store: st, storedFormat: string(format), operator: op, needsAdvance: true, pendingLowWater: make(map[uint64]wire.LowWater),
		advanceRequested: make(chan struct{}, 1), lateRecords: make(chan struct{}, 1), operatorLock: make(chan struct{}, 1),
	}
	if inst.outbox, err = openOutbox(st); err != nil {
		return nil, nil, err
	}
	if inst.failedLines, err = openFailedLineStore(st); err != nil {
		return nil, nil, err
	}
	if inst.runnerMetadata, _, err = st.Get([]byte{keyRunnerMetadata}); err != nil {
		return nil, nil, err
	}
	inst.ctx, inst.cancel = context.WithCancelCause(context.Background())
	inst.tx = Tx{inst: inst, nextEntry: inst.outbox.committedUpTo}
	return &outboxTap{inst}, &operatorSink{instance: inst, fingerprintStored: hasFormat, segmentCounts: make(map[uint64]uint64)}, nil
}

// withOperatorLock calls work with exclusive access to the operator. An error from work stops the instance.
func (inst *instance) withOperatorLock(ctx context.Context, work func(context.Context) error) error {
	if err := wait.Acquire(ctx, inst.operatorLock); err != nil {
		return err
	}
	defer func() { <-inst.operatorLock }()
	if inst.ctx.Err() == nil {
		if err := work(inst.ctx); err != nil {
			inst.cancel(err)
		}
	}
	return context.Cause(inst.ctx)
}

// advanceIfNeeded calls Advance until it has no more work, provided that anything has happened since the last time.
// The caller must hold operatorLock.
func (inst *instance) advanceIfNeeded(ctx context.Context) error {
	inst.mu.Lock()
	more, ended, isLastRun := inst.needsAdvance, inst.inputEnded, inst.isLastRun
	marks := slices.Collect(maps.Values(inst.pendingLowWater))
	clear(inst.pendingLowWater)
	inst.needsAdvance = false
	inst.mu.Unlock()
	for ; more; marks = nil {
		err := inst.runTx(ctx, func(tx *Tx) (err error) {
			tx.inputEnded, tx.isLastRun = ended, isLastRun
			tx.lowWater = marks
			// Records below a low-water mark are acked, so their failed lines no longer need to be stored.
			inst.failedLines.deleteAcked(&tx.batch, marks)
			more, err = inst.operator.Advance(ctx, tx)
			return err
		})
		if err != nil {
			return err
		}
	}
	inst.mu.Lock()
	defer inst.mu.Unlock()
	// Once the input has ended, no more output follows, unless MarkLastRun was called during the loop.
	inst.outbox.setComplete(ended && isLastRun == inst.isLastRun)
	return nil
}

// runTx waits for capacity in the outbox, calls fn with a transaction, and commits the transaction unless it is empty.
// The caller must hold operatorLock.
func (inst *instance) runTx(ctx context.Context, fn func(*Tx) error) error {
	if err := inst.outbox.awaitCapacity(ctx); err != nil {
		return err
	}
	tx := &inst.tx
	defer tx.reset()
	emptySize := tx.batch.Size()
	if err := fn(tx); err != nil {
		return err
	}
	// The outbox stores its entries, the outputs, in pages. sealPage adds the last, partly filled page to the batch.
	tx.sealPage()
	if len(tx.sealedPages) > 0 {
		tx.batch.Set([]byte{keyNextEntry}, binary.BigEndian.AppendUint64(nil, tx.nextEntry))
	}
	if tx.batch.Size() == emptySize {
		return nil
	}
	if err := inst.store.Commit(ctx, &tx.batch); err != nil {
		return err
	}
	inst.droppedLines.Add(tx.droppedLines)
	inst.outbox.addCommitted(tx.sealedPages)
	return nil
}

// requestAdvanceLocked schedules a call of Advance. inst.mu must be held.
func (inst *instance) requestAdvanceLocked() {
	inst.needsAdvance = true
	wait.Notify(inst.advanceRequested)
}

// failAndWait stops the instance with err, and blocks until the caller's ctx is done. Only the sink's Run reports err. If
// a method such as Write returned it, weir would count it as a failure of the records being written.
func (inst *instance) failAndWait(ctx context.Context, err error) error {
	inst.cancel(err)
	<-ctx.Done()
	return context.Cause(ctx)
}
