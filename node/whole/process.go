package whole

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"weir/internal/base/wait"
	"weir/internal/exitcode"
	"weir/node/pipes"
	"weir/node/sink"
	"weir/stream"
)

const (
	// retryMin and retryMax are the pauses between two runs of a program that failed.
	retryMin = 100 * time.Millisecond
	retryMax = 30 * time.Second
)

// run runs the program until it succeeds, or has failed too often.
func (r *role) run(ctx context.Context, n int) error {
	defer r.note(false, nil)
	pause, failed := (wait.Backoff{Min: retryMin, Max: retryMax}), 0
	for {
		r.note(true, nil)
		err := r.runOnce(ctx, n)
		if err == nil || ctx.Err() != nil {
			return err
		}
		r.note(false, err)
		after, retry := stream.RetryAfter(err)
		if !retry {
			failed++
			after = r.cfg.Backoff.Pause(failed)
		}
		if _, config := errors.AsType[*stream.ConfigError](err); config {
			return err
		}
		if r.cfg.Print != nil && stream.ExitCode(err) == exitcode.Data { // The same input would fail again.
			return err
		}
		if failed == r.cfg.Attempts {
			return fmt.Errorf("its program failed %d times: %w", failed, err)
		}
		after = max(after, pause.Next())
		r.cfg.Log.Warn("the program of a whole input has failed: it runs again", "after", after, "err", err)
		if err := wait.Sleep(ctx, after); err != nil {
			return err
		}
	}
}

// note notes for the status whether the program runs, and an error after which something is tried again.
func (r *role) note(runs bool, err error) {
	r.checkRoom(err)
	r.shown.Lock()
	defer r.shown.Unlock()
	r.runs, r.fault = runs, ""
	if err != nil && !errors.Is(err, io.EOF) {
		r.fault = err.Error()
	}
}

// hindered notes for the status why the program is held up; nil: it is not.
func (r *role) hindered(err error) {
	r.checkRoom(err)
	r.shown.Lock()
	defer r.shown.Unlock()
	if r.fault = ""; err != nil {
		r.fault = err.Error()
	}
}

// runOnce returns when the program has read an input, and ended.
func (r *role) runOnce(ctx context.Context, n int) (err error) {
	r.mu.Lock()
	p := r.early
	r.early = nil
	r.mu.Unlock()
	if p == nil {
		if p, err = r.start(ctx, n); err != nil {
			return err
		}
	}
	defer context.AfterFunc(ctx, p.kill)()
	defer p.result.drop()
	if err := p.end(); err != nil {
		return err
	}
	p.result.sum.Block = r.cfg.Tap.Block
	p.result.sum.RecordMax = int64(r.cfg.Tap.RecordMax)
	return r.keeper.keepResult(ctx, n, p.result)
}

// process is a run of the program.
type process struct {
	earlier int      // how many inputs the program gets first
	input   source   // what the program has not got of it follows
	stdin   *os.File // a pipe: sort takes twice the time to sort a file
	result  *result
	kill    context.CancelFunc
	ended   chan error
}

// start starts the program. Somebody must call end, and drop the result.
func (r *role) start(ctx context.Context, n int) (*process, error) {
	input, err := r.keeper.openInput(n)
	if err != nil {
		return nil, err
	}
	file, err := r.create(r.result(n) + ".new")
	if err != nil {
		_ = input.Close() // it was not read
		return nil, sink.DiskFailed(r.result(n), err)
	}
	stdin, feed, err := os.Pipe()
	if err != nil {
		return nil, stream.Retry(0, errors.Join(err, input.Close(), file.Close()))
	}
	pipes.Grow(feed)
	p := &process{earlier: r.earlier(n), input: input, stdin: feed, ended: make(chan error, 1)} // length 1: end may come later
	p.result = &result{role: r, path: r.result(n), file: file}
	ctx, p.kill = context.WithCancel(ctx)
	go func() { // ended by the program's end; end waits for it
		err := p.result.print(ctx, stdin)
		_ = stdin.Close() // from here on writes to the pipe fail
		p.ended <- err
	}()
	return p, nil
}

// feed gives the program what is new in its input.
func (p *process) feed() error {
	_, err := io.Copy(p.stdin, p.input)
	if errors.Is(err, syscall.EPIPE) {
		return nil // the program needs no more
	}
	return err
}

// end gives the program the rest of its input, and returns when the program has ended.
func (p *process) end() error {
	defer p.kill()
	err := p.feedAll()
	if err != nil {
		p.kill() // it must not take a part for the whole
	}
	_, _ = p.input.Close(), p.stdin.Close() // all is read, and written
	return cmp.Or(err, <-p.ended)
}

// feedAll gives the program the earlier inputs and the rest of its own, and checks each.
func (p *process) feedAll() error {
	for n := range p.earlier {
		input, err := p.result.role.keeper.openInput(n)
		if err != nil {
			return err
		}
		err = (&process{input: input, stdin: p.stdin}).feedAll()
		_ = input.Close() // it was only read
		if err != nil {
			return err
		}
	}
	if err := p.feed(); err != nil {
		return err
	}
	return p.input.check()
}
