package whole

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"weir/internal/base/wait"
	"weir/node/tap"
	"weir/stream"
)

// diskLook is the pause between two looks at a full disk.
const diskLook = time.Second

// output is the tap of a role.
type output struct{ role *role }

// Partitions names the results.
func (out *output) Partitions(context.Context) ([]string, error) { return []string{"result"}, nil }

// End says that the sink has all input. Records that come all the same take that back.
func (out *output) End() { out.Ending()() }

// Ending returns a function that ends the input, unless records have come in between.
func (out *output) Ending() func() {
	r, writes := out.role, out.role.writes.Load()
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.over = r.over || r.writes.Load() == writes
		wait.Notify(r.wake)
	}
}

// SkipEmpty says that the role has given results before it had this state, so an empty input gets none.
func (out *output) SkipEmpty() {
	out.role.mu.Lock()
	defer out.role.mu.Unlock()
	out.role.later = true
}

// Late receives when records have come after the end.
func (out *output) Late() <-chan struct{} { return out.role.late }

// Holds reports whether the newest input has records, and whether the reader has yet to get through the ones before it.
func (out *output) Holds() (open, cut bool) {
	r := out.role
	r.shown.Lock()
	defer r.shown.Unlock()
	return r.open, r.reading < r.cuts || r.force
}

// Periodic reports whether Config.Every is set.
func (out *output) Periodic() bool { return out.role.cfg.Every > 0 }

// Cut ends the present period, if it has records.
func (out *output) Cut() {
	r := out.role
	r.shown.Lock()
	defer r.shown.Unlock()
	r.force = r.open && r.cfg.Every > 0
	wait.Notify(r.wake)
}

// Kept reports whether the input outlasts this start of the node.
func (out *output) Kept() bool { return out.role.keeper.IsDurable() }

// Note keeps a note for as long as the input.
func (out *output) Note(note []byte) error { return out.role.keeper.SaveNote(note) }

// Noted returns the last note; nil: there is none.
func (out *output) Noted() []byte { return out.role.keeper.LoadNote() }

// Forget removes the results before a position, but not those that the reader has yet to read: it may have begun at an older position.
func (out *output) Forget(at stream.Position) {
	r := out.role
	r.mu.Lock()
	defer r.mu.Unlock()
	n, _ := cutPosition(at)
	r.shown.Lock()
	n = min(n, r.reading)
	r.shown.Unlock()
	for ; r.kept < n; r.kept++ {
		r.keeper.dropResult(r.kept)
	}
}

// Waits returns how many bytes of input wait for the program, when that runs, and why something is tried again.
func (out *output) Waits() (bytes int64, when, fault string) {
	r := out.role
	r.shown.Lock()
	defer r.shown.Unlock()
	if r.dir == "" {
		return 0, "", ""
	}
	switch {
	case r.runs:
		when = stream.WholeRuns
	case r.cfg.Every > 0:
		when = fmt.Sprintf("runs every %v", r.cfg.Every)
	case r.cuts == 0 || r.open:
		when = "runs when all of it is there"
	}
	return r.keeper.inputBytes(), when, r.fault
}

// Open opens the results from a position on. Results are only removed behind a note of where to go on. Where there is no note, as in the
// files of release 0.2.0, the error for a missing result is a stream.Retry: the log may have a newer position.
func (out *output) Open(ctx context.Context, _ string, at stream.Position) (stream.Reader, error) {
	r := &reader{role: out.role}
	r.number, at = cutPosition(at)
	out.role.reads(r.number)
	hasInput := r.role.keeper.hasInput(r.number)
	hasResult, err := r.role.keeper.findResult(ctx, r.number)
	switch {
	case err != nil:
		return nil, err
	case !hasInput && !hasResult && out.Noted() != nil:
		return nil, damaged(r.role.result(r.number), syscall.ENOENT)
	case !hasInput && !hasResult:
		return nil, stream.Retry(0, fmt.Errorf("the results from %d on are acked: the log has a newer position", r.number))
	case len(at) == 0:
		return r, nil
	}
	err = r.open(ctx, at, r.role.cfg.Tap)
	if errors.Is(err, stream.ErrReset) && r.endsAt(ctx, at) {
		r.advance()
		return r, nil
	}
	return r, err
}

// reads notes which result is read. Forget keeps that one from then on.
func (r *role) reads(n int) {
	r.shown.Lock()
	defer r.shown.Unlock()
	r.reading = n
}

// cutPosition parts a position into the number of a result and a position in it.
func cutPosition(at stream.Position) (n int, in stream.Position) {
	if len(at) < 8 {
		return 0, nil
	}
	return int(binary.BigEndian.Uint64(at)), at[8:]
}

// reader reads one result after the other.
type reader struct {
	role   *role
	number int           // of the result
	file   stream.Reader // of the result; nil: it is to be opened
	same   *os.File      // the result once more, to check it at its end; nil: it has no sum
	sum    sum
	at     stream.Position
}

// open checks the result, and opens it at a position.
func (r *reader) open(ctx context.Context, at stream.Position, cut tap.Config) (err error) {
	path, known := r.role.result(r.number), false
	if r.sum, known, err = loadSum(path); err != nil {
		return err
	}
	same, err := os.Open(path)
	if err != nil {
		return damaged(path, err)
	}
	if known {
		err = r.sum.check(same)
	}
	if err == nil {
		r.file, err = r.role.openResult(ctx, path, at, cut)
	}
	if err != nil || !known {
		_ = same.Close() // it was only read
		return err
	}
	r.same = same
	return nil
}

// endsAt reports whether a position is the end of the result, as that was cut at first. A second run may cut records otherwise.
func (r *reader) endsAt(ctx context.Context, at stream.Position) bool {
	cut := r.role.cfg.Tap
	cut.Block, cut.RecordMax = r.sum.Block, int(r.sum.RecordMax)
	if r.open(ctx, at, cut) != nil {
		return false
	}
	defer r.Close() // it is only read
	_, _, err := r.file.Next(ctx)
	return errors.Is(err, io.EOF)
}

func (r *reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		if r.file == nil {
			if err := r.make(ctx); err != nil {
				return stream.Out{}, nil, err
			}
		}
		out, at, err := r.file.Next(ctx)
		if !errors.Is(err, io.EOF) {
			r.at = append(binary.BigEndian.AppendUint64(r.at[:0], uint64(r.number)), at...)
			return out, r.at, err
		}
		if r.same != nil { // it may have changed while it was read
			if err := r.sum.check(r.same); err != nil {
				return stream.Out{}, nil, err
			}
		}
		r.advance()
	}
}

// advance goes on to the next result.
func (r *reader) advance() {
	_ = r.Close() // it was only read
	r.number++
	r.role.reads(r.number)
}

func (r *reader) Done(stream.Position, error) {}

func (r *reader) Close() (err error) {
	if r.file != nil {
		err = r.file.Close()
	}
	if r.same != nil {
		err = errors.Join(err, r.same.Close())
	}
	r.file, r.same = nil, nil
	return err
}

// make waits until an input is complete, has the program make its result if that is not there, and opens it.
func (r *reader) make(ctx context.Context) error {
	role, n := r.role, r.number
	if err := role.awaitCut(ctx, n); err != nil {
		return err
	}
	found, err := role.keeper.findResult(ctx, n)
	if err != nil {
		return err
	}
	if !found {
		if err := role.run(ctx, n); err != nil {
			return err
		}
	}
	if err := r.open(ctx, nil, role.cfg.Tap); err != nil {
		return err
	}
	role.keeper.dropInput(n)
	return nil
}

// awaitCut returns when an input is complete. io.EOF says that there will be no such input.
func (r *role) awaitCut(ctx context.Context, n int) error {
	defer stream.Starved(ctx)()
	for {
		r.mu.Lock()
		now := time.Now()
		var err error
		if n == r.number { // else it is complete, whatever becomes of the next one
			err = r.cutLocked(now)
		} else if n > r.number {
			err = damaged(r.journal(n), fs.ErrNotExist)
		}
		if over := r.over && n == r.number; over && r.last.IsZero() && (n > 0 || r.later || r.cfg.Every > 0) {
			err = io.EOF
		} else if over && err == nil { // a program that runs once also runs over nothing
			err = r.nextLocked()
		}
		cut, wake := n < r.number, r.wake
		r.mu.Unlock()
		r.note(false, err)
		var look <-chan time.Time
		switch _, retry := stream.RetryAfter(err); {
		case cut || err != nil && !retry:
			return err
		case retry:
			wake, look = nil, time.After(diskLook)
		case r.cfg.Every > 0:
			look = time.After(time.Until(r.periodEnd(now)))
		}
		select {
		case <-look:
		case <-wake:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
