// Package operator runs a step with state as the two halves of a role:
//
//	records ──> sink ──> Operator ──> one commit: the records' IDs, the state, the output, the failed lines
//	                                                                              └──> tap ──> records
//
// So a record has its effect once, and an output has the same number whichever node emits it. DESIGN.md has the stored format.
//
// Goroutines: the sink's Run advances the operator, and has one more goroutine, which sends the acks that were held.
package operator

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

// tickEvery is how often an operator advances without input, so that it can notice a silent or finished partition within half a second.
const tickEvery = 100 * time.Millisecond

// An Operator is a step with state. Its methods are called one at a time, and each call has a Tx of its own. After an error it is not
// called again, so what it keeps in memory may be ahead of the store.
type Operator interface {
	// Apply takes new records of one source, in their order.
	Apply(ctx context.Context, tx *Tx, rs []stream.Record) error
	// Advance does a bounded piece of the work that is due, and is called again while it has more. It is the first call. It also follows
	// each Apply, low-water mark and tick, and the end of the input.
	Advance(ctx context.Context, tx *Tx) (more bool, err error)
}

// Windowed is an Operator that closes windows by the time of its lines. Any goroutine may call these methods.
type Windowed interface {
	Watermark() *state.Watermark
	// WarnOfLoss is called when the role stops and its store will not outlast the node.
	WarnOfLoss()
}

// Config says where an operator runs. All fields but HoldAcks and UntilAck are needed.
type Config struct {
	Role     string
	Format   string                 // names what the state means; a store with the state of another format is refused
	HasEdge  func(port string) bool // whether an edge starts at a named port
	Kept     func() bool            // whether the store outlasts this node
	HoldAcks bool                   // A record is acked only when its output is, since the output may be lost with the store.
	UntilAck string                 // the prefix of headers that are void once their record is acked; output keeps them only with HoldAcks
}

// instance is what both halves share.
type instance struct {
	cfg      Config
	store    store.Store
	outbox   *outbox
	failures *failures
	dropped  atomic.Uint64 // the lines that committed transactions have dropped

	life context.Context // It ends at the first error, and with Run. Note and Forget have no other context for their commits.
	end  context.CancelCauseFunc
	wake chan struct{} // a flag: the operator is due
	late chan struct{} // a flag: records came after the end

	turn     chan struct{} // a lock of the two fields below, for which one can wait with a context
	operator Operator
	tx       Tx

	mu     sync.Mutex
	writes uint64
	ended  bool
	unseen bool                     // Records have taken the end back, and no reader has been opened since.
	due    bool                     // Something has happened since the last Advance began.
	marks  map[uint64]wire.LowWater // since then, by source
	note   []byte
}

// errFormat refuses the state of a step with other settings.
var errFormat = errors.New("it holds the state of a step with other settings: run with the earlier file and variables, or start over with --from-start")

// New makes the two halves of a role. The caller must run the sink's Run beside them, and give it the low-water marks.
func New(st store.Store, op Operator, cfg Config) (stream.SpoolTap, stream.Sink, error) {
	format, known, err := st.Get([]byte{keyFormat})
	if err != nil {
		return nil, nil, err
	}
	if known && string(format) != cfg.Format {
		return nil, nil, &stream.ConfigError{Err: errFormat}
	}
	in := &instance{
		cfg: cfg, store: st, operator: op, due: true, marks: make(map[uint64]wire.LowWater),
		wake: make(chan struct{}, 1), late: make(chan struct{}, 1), turn: make(chan struct{}, 1),
	}
	if in.outbox, err = openOutbox(st); err != nil {
		return nil, nil, err
	}
	if in.failures, err = openFailures(st); err != nil {
		return nil, nil, err
	}
	if in.note, _, err = st.Get([]byte{keyNote}); err != nil {
		return nil, nil, err
	}
	in.life, in.end = context.WithCancelCause(context.Background())
	in.tx = Tx{in: in, next: in.outbox.next}
	return &tap{in}, &sink{instance: in, formatted: known, parts: make(map[uint64]uint64)}, nil
}

// inTurn lets work use the operator. An error ends the instance.
func (in *instance) inTurn(ctx context.Context, work func(context.Context) error) error {
	select {
	case in.turn <- struct{}{}:
		defer func() { <-in.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if in.life.Err() == nil {
		if err := work(in.life); err != nil {
			in.end(err)
		}
	}
	return context.Cause(in.life)
}

// advance calls Advance until it has no more to do, if it is due. The caller has the turn.
func (in *instance) advance(ctx context.Context) error {
	in.mu.Lock()
	more, ended := in.due, in.ended
	var marks []wire.LowWater
	for _, m := range in.marks {
		marks = append(marks, m)
	}
	clear(in.marks)
	in.due = false
	in.mu.Unlock()
	for ; more; marks = nil {
		err := in.transact(ctx, func(tx *Tx) (err error) {
			tx.ended = ended
			tx.marks = marks
			in.failures.forget(&tx.batch, marks)
			more, err = in.operator.Advance(ctx, tx)
			return err
		})
		if err != nil {
			return err
		}
	}
	in.outbox.setComplete(ended)
	return nil
}

// transact waits for room in the outbox, and commits what fill does. The caller has the turn.
func (in *instance) transact(ctx context.Context, fill func(*Tx) error) error {
	if err := in.outbox.awaitRoom(ctx); err != nil {
		return err
	}
	tx := &in.tx
	defer tx.reset()
	empty := tx.batch.Size()
	if err := fill(tx); err != nil {
		return err
	}
	tx.endPage()
	if len(tx.pages) > 0 {
		tx.batch.Set([]byte{keyNext}, binary.BigEndian.AppendUint64(nil, tx.next))
	}
	if tx.batch.Size() == empty {
		return nil
	}
	if err := in.store.Commit(ctx, &tx.batch); err != nil {
		return err
	}
	in.dropped.Add(tx.dropped)
	in.outbox.add(tx.pages)
	return nil
}

// setDueLocked has the operator advance soon.
func (in *instance) setDueLocked() {
	in.due = true
	wait.Notify(in.wake)
}

// halt ends the instance, and waits until its caller is stopped. Only Run reports the error, so that no record is blamed for it.
func (in *instance) halt(ctx context.Context, err error) error {
	in.end(err)
	<-ctx.Done()
	return context.Cause(ctx)
}
