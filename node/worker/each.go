package worker

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"time"

	"weir/internal/base/wait"
	"weir/node/pipes"
	"weir/stream"
)

// DeadlineEach is the default for how long a program of mode each may neither read nor print a byte. It is long, since it
// must end programs that hang and not those that are slow.
const DeadlineEach = 10 * time.Minute

// looks is how often within a deadline we look for progress. A program that hangs is killed an eighth later at most.
const looks = 8

// handle runs the program for one record.
func (p *program) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if err := wait.Acquire(ctx, p.slots); err != nil {
		return err
	}
	free := func() { <-p.slots }                 // Emit may block: another process may run meanwhile
	if err := stream.Sleep(ctx, 0); err != nil { // The role may have halted during the wait.
		free()
		return err
	}
	out := p.outputs.Get().(*output)
	defer func() {
		if out.reset(p.blockMax) {
			p.outputs.Put(out)
		}
	}()
	said := errLines{max: p.printMax(&r)}
	err := p.run(ctx, &r, r.Body, p.deadline, out, &said)
	if lines := bytes.Count(r.Body, newline) + 1; lines > 1 && !r.IsFile() && p.final(ctx, err, r.Attempt) {
		b := bisection{p: p, r: &r, em: em, out: out, said: &said}
		err = b.run(ctx, err, lines, free)
	} else {
		free()
		switch {
		case err != nil && len(said.text) > 0:
			err = saidError{err, said.text}
		case err != nil:
		case r.IsFile(): // an empty file too
			err = em.Emit(ctx, stream.Out{Body: out.buf, Key: r.Key, Header: r.Header})
		default:
			err = p.emitLines(ctx, out.buf, &r, em)
		}
	}
	if err != nil {
		return err
	}
	return p.handErrs(ctx, &said, &r, em)
}

// saidError is a failure with the lines of stderr. If its record is a piece of a block, they go to port err as those of the block would.
type saidError struct {
	error
	lines []byte
}

func (e saidError) Unwrap() error       { return e.error }
func (e saidError) StderrLines() []byte { return e.lines }

// run runs one process for a record, or a part of its body, to its end. It leaves what the process printed in out.
func (p *program) run(ctx context.Context, r *stream.Record, body []byte, deadline time.Duration, out *output, said *errLines) error {
	ctx, kill := context.WithCancelCause(ctx)
	defer kill(nil)
	errs := p.tails.Get().(*tail)
	defer p.tails.Put(errs)
	errs.begin(p.stderr, said.add)

	out.lease = pipes.Take()
	defer out.lease.Release()
	in := &input{body: body, exact: r.IsFile(), lease: out.lease}
	cmd := p.command(ctx)
	cmd.Env = append(headerEnv(p.env, r.Header), "WEIR_ATTEMPT="+strconv.Itoa(r.Attempt))
	cmd.alone = ofJob(*r)
	cmd.begun = p.attempts == 1 && (r.IsFile() || ofJob(*r)) // Their headers are enough to work on.
	cmd.Stdin = in
	cmd.Stdout = out
	cmd.Stderr = errs
	out.begin(p.printMax(r), cmd.tree.Kill)

	if err := p.startWatched(cmd); err != nil {
		return err
	}
	p.calls.count(r, callsFor(r, body), len(body) < len(r.Body))
	stop := cmd.guard(deadline, func() int64 { return in.read() + out.n.Load() + errs.n.Load() }, kill)
	err := p.wait(ctx, cmd)
	stop()
	errs.end()
	if ctx.Err() != nil {
		return fmt.Errorf("run %s: %w", p.name, context.Cause(ctx))
	}
	if len(out.buf) > p.outputMax && !p.fits(out.buf) {
		return p.tooMuch()
	}
	return cmd.failure(p.outcome(cmd.ProcessState, err, out, errs))
}

// guard calls late when signs did not grow for limit, an eighth later at most. After the caller has stopped it, it does
// not call late.
func guard(limit time.Duration, signs func() int64, late func()) (stop func()) {
	var timer *time.Timer
	seen, same := int64(-1), 0
	turn := make(chan struct{}, 1) // a lock that a look does not wait for: taken, it is over
	every := max(limit/looks, time.Millisecond)
	timer = time.AfterFunc(never, func() {
		if !wait.Poll(turn) {
			return
		}
		now := signs()
		if same++; now != seen {
			seen, same = now, 0
		}
		if same < looks {
			timer.Reset(every)
		} else {
			late()
		}
		turn <- struct{}{}
	})
	turn <- struct{}{}
	timer.Reset(every)
	return func() { <-turn; timer.Stop() }
}
