package worker

import (
	"bytes"
	"context"
	"errors"

	"weir/internal/outputsplit"
	"weir/stream"
)

// Handle returns when each record is answered, or nacked.
func (l *line) Handle(ctx context.Context, b *stream.Batch) error {
	l.probed.Store(b.Probe())
	return l.handleValues(ctx, b.Records, b)
}

// handle gives the program a block that has failed before and comes alone. If the block fails for good, it gives the
// lines one by one.
func (l *line) handle(ctx context.Context, records []stream.Record, b batch) error {
	r := &records[0]
	if len(records) > 1 || r.Attempt == 1 && l.attempts > 1 || bytes.IndexByte(r.Body, '\n') < 0 {
		return l.resident.handle(ctx, records, b)
	}
	if err := l.apart(ctx, r, b.To(0)); err != nil {
		b.Nack(0, err)
	}
	return nil
}

// apart gives the lines of a block one by one. It emits the answers, and the lines that fail go to port dead.
func (l *line) apart(ctx context.Context, r *stream.Record, em stream.Emitter) error {
	whole := lone{errKeeper: l.keepErrs()}
	if err := whole.run(ctx, l.resident, *r); !l.final(ctx, err, r.Attempt) {
		if err == nil {
			err = l.emitAnswers(ctx, whole.text, r, em)
		}
		if err != nil {
			return err
		}
		return l.handErrs(ctx, &whole.said, r, em)
	}
	r.Calls.Discard()
	b := bisection{p: l.program, r: r, em: em, out: new(output)}
	answers := lone{errKeeper: l.keepErrs()}
	for text, n := r.Body, stream.FirstLine(ctx); text != nil; n++ {
		one := *r
		one.Body, text = cutLines(text, 1)
		if err := stream.Pace(ctx, 1); err != nil {
			return err
		}
		err := answers.run(ctx, l.resident, one)
		switch {
		case err == nil:
			b.out.buf = answers.text
			if err = b.keep(ctx); err != nil {
				return err
			}
		case l.final(ctx, err, r.Attempt):
			b.deadLine(one.Body, n, err)
		default:
			return err
		}
	}
	if err := b.end(ctx); err != nil {
		return err
	}
	return l.handErrs(ctx, &answers.said, r, em)
}

// emitAnswers hands on the answers to a block. It cuts them as apart does, so both ways give the same records.
func (l *line) emitAnswers(ctx context.Context, text []byte, r *stream.Record, em stream.Emitter) error {
	for body := range outputsplit.Records(text, l.outputMax-1) {
		if err := em.Emit(ctx, stream.Out{Body: body, Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	return nil
}

// one gives a record to a process and returns why it failed.
func (s *resident) one(ctx context.Context, r stream.Record, em stream.Emitter) error {
	b := single{em: em}
	if err := s.handle(ctx, []stream.Record{r}, &b); err != nil {
		return err
	}
	return b.err
}

// single is the batch of one record.
type single struct {
	em  stream.Emitter
	err error
}

func (b *single) To(int) stream.Emitter { return b.em }

func (b *single) Nack(_ int, err error) { b.err = err }

// lone is an emitter that keeps the answer.
type lone struct {
	text []byte // lines, each with a newline
	errKeeper
}

// run gives a record to a process and returns why it failed.
func (o *lone) run(ctx context.Context, s *resident, r stream.Record) error {
	o.text = nil
	return s.one(ctx, r, o)
}

// Emit keeps a copy.
func (o *lone) Emit(_ context.Context, out stream.Out) error {
	o.text = append(append(o.text, out.Body...), '\n')
	return nil
}

// errKeeper is the part of an emitter that keeps what a process sends to port err.
type errKeeper struct{ said errLines }

func (p *program) keepErrs() errKeeper { return errKeeper{errLines{max: p.outputMax}} }

// EmitBatch keeps the bodies.
func (k *errKeeper) EmitBatch(_ context.Context, outs []stream.Out) error {
	for i := range outs {
		k.said.add(outs[i].Body)
	}
	return nil
}

// Offer is not used by a process.
func (*errKeeper) Offer(stream.Out) error { return errors.ErrUnsupported }
