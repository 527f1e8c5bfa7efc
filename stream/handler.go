package stream

import "context"

// Handler transforms input records into output records. It is the interface through which a node runs the code of a
// role.
//
// Several goroutines call Handle concurrently, with at most as many records in total as the role's capacity. If Handle returns
// nil, each record is acked once all its outputs are acked. An error nacks every record of the batch that Batch.Nack
// has not already nacked individually. A Handler may also implement [HandlerRunner], [HandlerWaiter] and
// [StderrCounter].
type Handler interface {
	Handle(ctx context.Context, b *Batch) error
}

// HandlerRunner may be implemented by a Handler that has its own goroutines or processes. Run is called once,
// concurrently with Handle. It returns after its context is done and those goroutines or processes have exited.
type HandlerRunner interface {
	Run(context.Context) error
}

// HandlerWaiter may be implemented by a Handler that can be temporarily unable to work.
type HandlerWaiter interface {
	// Waits returns the reason why the handler cannot process records at the moment, or "" if it can.
	Waits() string
}

// StderrCounter may be implemented by a Handler that emits a program's stderr at PortErr.
type StderrCounter interface {
	// ErrLost returns the number of stderr lines that the handler had to drop.
	ErrLost() uint64
}

// Emitter sends the outputs that a handler produces for one input record. It is safe for concurrent use until the
// handler returns. After that, its methods return ErrClosed. Upstream of a merge or an ordered role, no method blocks,
// because the outputs are not sent until the handler has returned.
type Emitter interface {
	// Emit copies o and sends it. It blocks while no downstream node has credit. If Emit fails, the handler should
	// return the error.
	Emit(ctx context.Context, o Out) error
	// EmitBatch is like Emit, but sends several outputs with one lock acquisition.
	EmitBatch(ctx context.Context, outs []Out) error
	// Offer is a non-blocking Emit: it returns ErrBusy instead of waiting for credit.
	Offer(o Out) error
}

// CapacityDefault is the default number of records that a role processes concurrently.
const CapacityDefault = 50

// Batch is the input of one Handle call. It has at least one record, and at most as many as the role's capacity. Its
// methods, most of which come from [BatchControl], are safe for concurrent use until Handle returns.
//
// Outputs are normally sent while the handler runs. If a merge or an ordered role is downstream, they are deferred: held
// in memory until the handler returns. A test that makes its own Batch must set BatchControl.
type Batch struct {
	Records []Record
	BatchControl
}

// Len returns the number of records.
func (b *Batch) Len() int { return len(b.Records) }

// Finish declares that record i has been handled, and will get no further output. Its outputs then need not wait for the rest
// of the batch. That costs more than returning from Handle, so it is for a batch that has turned out to be slow. A later Nack
// of the record may be ignored. Finish blocks like Emitter.Emit, and nacks the record if that fails.
func (b *Batch) Finish(ctx context.Context, i int) {
	if e, ok := b.To(i).(interface{ Finish(context.Context) error }); ok {
		_ = e.Finish(ctx) // The emitter has nacked the record.
	}
}

// BatchControl takes a handler's results for the records of a [Batch], which it identifies by their index. The node that
// calls the handler implements it.
type BatchControl interface {
	// To returns the Emitter for the outputs of record i. It must not be used after Handle has returned, because emitters
	// are reused.
	To(i int) Emitter
	// Nack marks record i as not handled, regardless of what Handle returns. The error determines what happens next:
	//
	//   - With [Retry], the record is delivered again later.
	//   - With [Poison], it becomes a dead letter.
	//   - Any other error is a failed attempt. After the role's Backoff, the record goes to another node, whose handler
	//     receives it in a batch of its own. It becomes a dead letter when it has failed too often.
	Nack(i int, err error)
	// ReturnUnstarted gives record i back to its sender now, since the batch's other calls may take hours. The record must have had
	// no call and no output, and uses no attempt. Only a handler that has claimed the batch's takeover.Permit may call it.
	ReturnUnstarted(i int)
	// PoisonLine creates a dead letter from a copy of one line of record i. The outputs for the other lines proceed
	// normally, and the record is acked once all its dead letters are stored. Call PoisonLine at most once per line. It
	// blocks while too many dead letters are pending.
	//
	// If PoisonLine returns an error, the record has been nacked, and the handler should stop working on it. If dead
	// letters have no destination, the nack stops the run with l.Err and exit code 65.
	PoisonLine(ctx context.Context, i int, l FailedLine) error
	// Progress signals that the handler is still working. A role may have a deadline, which fails a batch that makes no
	// progress for that long. Outputs and nacks count as progress, so only a handler that has neither must call Progress.
	Progress()
	// At returns the [HeaderAt] of record i, or "" if it has none. A record that came on a keyed edge has none, because keyed
	// edges split blocks.
	At(i int) string
	// HasEdge reports whether an edge starts at the given port of the role.
	HasEdge(port string) bool
	// Probe reports whether the batch is a probe: a test of a node that the senders consider unhealthy, or of a role whose
	// calls have all been failing. Probes are spaced out, so the handler does not need to back off.
	Probe() bool
}

// Each returns a Handler that calls f for each record of a batch in turn. An error from f nacks only that record.
func Each(f func(context.Context, Record, Emitter) error) Handler { return perRecordHandler(f) }

type perRecordHandler func(context.Context, Record, Emitter) error

func (f perRecordHandler) Handle(ctx context.Context, b *Batch) error {
	for i, r := range b.Records {
		if err := f(ctx, r, b.To(i)); err != nil {
			b.Nack(i, err)
		}
		b.Progress()
	}
	return nil
}

// HeaderAt is the header that locates a block of consecutive input lines. Its value is the number of the first line,
// counting from 1, followed by a space and the file name if there is one. Built-in steps use it to identify a line that
// fails. After a step has dropped or added lines, the first number is followed by a bitmap that gives the numbers of
// the other lines.
//
// Handlers and sinks never find HeaderAt among the headers of a record, because one that changes the lines would pass
// on wrong numbers. A handler that needs it calls Batch.At.
const HeaderAt = "weir-at"

// Annotator attaches annotations to outputs, and is implemented by the Emitters of a Batch. Its methods call an annotation a
// note. A note is a short byte string that a role between a fork and its merge passes to that merge, for example to say
// which fields of a document the role has changed. The merge receives it with each part that descends from the output.
// No other role sees it, and the merge does not pass it on.
type Annotator interface {
	// NoteRoom returns the maximum size of the next note, in bytes. awaited is false if no downstream merge waits for
	// the outputs.
	NoteRoom() (bytes int, awaited bool)
	// EmitNoted is like Emit, but attaches a note. A note that exceeds NoteRoom is dropped.
	EmitNoted(ctx context.Context, o Out, note []byte) error
	// Notes returns the notes of Record.Parts[part], oldest first, each padded with up to six zero bytes.
	//
	// direct reports that no role has handled the record between the fork and the role that added the first note. If there
	// is no note, it reports that the branch has no role at all.
	Notes(part int) (notes [][]byte, direct bool)
}
