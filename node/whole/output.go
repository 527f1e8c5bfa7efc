package whole

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"weir/node/tap"
	"weir/stream"
)

// diskLook is the pause between two looks at a full disk.
const diskLook = time.Second

// output is the tap of a role.
type output struct{ role *role }

// Partitions names the results.
func (out *output) Partitions(context.Context) ([]string, error) { return []string{"result"}, nil }

// End says that the sink has all input.
func (out *output) End() {
	r := out.role
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.over {
		r.over = true
		close(r.ended)
	}
}

// Kept reports whether the input is in a directory that the next start of the node uses too.
func (out *output) Kept() bool { return out.role.cfg.Dir != "" }

// Forget removes the results before a position, but not those that the reader has yet to read: it may have begun at an older position.
func (out *output) Forget(at stream.Position) {
	r := out.role
	r.mu.Lock()
	defer r.mu.Unlock()
	n, _ := cutPosition(at)
	for ; r.kept < min(n, r.reading); r.kept++ {
		_ = os.Remove(r.result(r.kept)) // an earlier start of the node may have done so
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
	inputs, _ := filepath.Glob(filepath.Join(r.dir, "input.*"))
	for _, path := range inputs {
		if info, err := os.Stat(path); err == nil {
			bytes += info.Size()
		}
	}
	switch {
	case r.runs:
		when = stream.WholeRuns
	case r.cfg.Every > 0:
		when = fmt.Sprintf("runs every %v", r.cfg.Every)
	case slices.Contains(inputs, r.input(0)):
		when = "runs when all of it is there"
	}
	return bytes, when, r.fault
}

// Open opens the results from a position on. The error is a stream.Retry where the results there were removed, since they are acked: then
// there is a newer position.
func (out *output) Open(ctx context.Context, _ string, at stream.Position) (stream.Reader, error) {
	r := &reader{role: out.role}
	r.number, at = cutPosition(at)
	out.role.reads(r.number)
	_, input := os.Stat(r.role.input(r.number))
	_, result := os.Stat(r.role.result(r.number))
	if input != nil && result != nil {
		return nil, stream.Retry(0, fmt.Errorf("the results from %d on are acked: the log has a newer position", r.number))
	}
	var err error
	if len(at) > 0 {
		r.file, err = out.role.open(ctx, r.number, at)
	}
	return r, err
}

// reads notes which result is read.
func (r *role) reads(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reading = n
}

// cutPosition parts a position into the number of a result and a position in it.
func cutPosition(at stream.Position) (n int, in stream.Position) {
	if len(at) < 8 {
		return 0, nil
	}
	return int(binary.BigEndian.Uint64(at)), at[8:]
}

func (r *role) open(ctx context.Context, n int, at stream.Position) (stream.Reader, error) {
	if _, err := os.Stat(r.result(n)); err != nil {
		return nil, err
	}
	file, err := tap.File(r.result(n), r.cfg.Tap)
	if err != nil {
		return nil, err
	}
	return file.Open(ctx, r.result(n), at)
}

// reader reads one result after the other.
type reader struct {
	role   *role
	number int           // of the result
	file   stream.Reader // of the result; nil: it is to be opened
	at     stream.Position
}

func (r *reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		if r.file == nil {
			err := r.role.make(ctx, r.number)
			if err == nil {
				r.file, err = r.role.open(ctx, r.number, nil)
			}
			if err != nil {
				return stream.Out{}, nil, err
			}
		}
		out, at, err := r.file.Next(ctx)
		if errors.Is(err, io.EOF) {
			_ = r.Close() // it was only read
			r.number++
			r.role.reads(r.number)
			continue
		}
		r.at = append(binary.BigEndian.AppendUint64(r.at[:0], uint64(r.number)), at...)
		return out, r.at, err
	}
}

func (r *reader) Done(stream.Position, error) {}

func (r *reader) Close() error {
	if r.file == nil {
		return nil
	}
	err := r.file.Close()
	r.file = nil
	return err
}

// make waits until an input is complete, and has the program make its result, if that is not there.
func (r *role) make(ctx context.Context, n int) error {
	if err := r.awaitCut(ctx, n); err != nil {
		return err
	}
	if _, err := os.Stat(r.input(n)); err != nil {
		return nil // it is removed when its result is there
	}
	if _, err := os.Stat(r.result(n)); err != nil {
		if err := r.run(ctx, n); err != nil {
			return err
		}
	}
	_ = os.Remove(r.journal(n)) // it is of no use without the input
	return os.Remove(r.input(n))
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
		}
		if over := r.over && n == r.number; over && r.last.IsZero() && (n > 0 || r.cfg.Every > 0) {
			err = io.EOF
		} else if over && err == nil { // a program that runs once also runs over nothing
			err = r.nextLocked()
		}
		cut, ended := n < r.number, r.ended
		r.mu.Unlock()
		r.note(false, err)
		var look <-chan time.Time
		switch _, retry := stream.RetryAfter(err); {
		case cut || err != nil && !retry:
			return err
		case retry:
			ended, look = nil, time.After(diskLook)
		case r.cfg.Every > 0:
			look = time.After(time.Until(now.Truncate(r.cfg.Every).Add(r.cfg.Every)))
		}
		select {
		case <-look:
		case <-ended:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
