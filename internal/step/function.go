package step

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"runtime/debug"

	"weir/internal/base/wait"
	"weir/internal/configkey"
	"weir/stream"
)

// Func is a Go function over lines: see node.Lines.
type Func = func(ctx context.Context, line []byte, emit func(out []byte)) error

var goKind = Kind{
	Name: "go",
	Keys: func(s *Settings) configkey.Set {
		return configkey.Set{"go": configkey.Text.Bind(&s.Go, configkey.ChangesResults, "The name of a Go function. Only a program that has it can serve the role.")}
	},
	UserCode: true,
	isSet:    func(s *Settings) bool { return s.Go != "" },
	traits:   func(s *Settings) Traits { return Traits{Func: s.Go} },
	compile:  func(cfg *Config) (func() taker, error) { return func() taker { return newFunction(cfg) }, nil },
}

// function is the step go. The watchdog leaves it alone: that begins a slow line anew, and a function may have side effects.
type function struct {
	cfg  *Config
	emit func([]byte) // collect, bound once

	// Of the call.
	line    []byte // a copy, which the function may change
	text    []byte // its outputs, each with a newline
	refused error  // why an output cannot go on
}

func newFunction(cfg *Config) taker {
	f := &function{cfg: cfg}
	f.emit = f.collect
	return f
}

// take calls the function until it succeeds, fails with an error that is no stream.Retry, or has had all its attempts.
func (f *function) take(ctx context.Context, w *worker, line []byte) error {
	for attempt := 1; ctx.Err() == nil; attempt++ {
		err := cmp.Or(f.call(ctx, line), f.refused)
		if size := len(w.plain.text) + len(f.text) - 1; err == nil && w.file && !f.cfg.OneToOne && size > f.cfg.RecordMax {
			return tooLong(size, f.cfg.RecordMax) // several records with one name would overwrite each other
		}
		if err == nil {
			w.add(w.plain, append(w.plain.text, f.text...), bytes.Count(f.text, newline))
			return nil
		}
		after, again := stream.RetryAfter(err)
		if !again || attempt >= cmp.Or(f.cfg.Attempts, stream.AttemptsDefault) {
			return fmt.Errorf("%v", err) // not wrapped: a Retry in it would have the whole record come again
		}
		_ = wait.Sleep(ctx, max(after, f.cfg.Backoff.OrDefault().Pause(attempt))) // the loop looks at ctx
	}
	return context.Cause(ctx)
}

// call makes one attempt. A panic is its error.
func (f *function) call(ctx context.Context, line []byte) (err error) {
	defer func() {
		if p := recover(); p != nil {
			f.cfg.Log.Error("function panicked", "role", f.cfg.Role, "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("the function panicked: %v", p)
		}
	}()
	if f.cfg.Deadline > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, f.cfg.Deadline)
		defer cancel()
	}
	f.line, f.text, f.refused = append(f.line[:0], line...), f.text[:0], nil
	return f.cfg.Func(ctx, f.line, f.emit)
}

// collect keeps an output until the call has succeeded. One newline at its end is not a further line.
func (f *function) collect(out []byte) {
	out = bytes.TrimSuffix(out, newline)
	switch most := f.cfg.outputsMax(); {
	case len(out) > f.cfg.RecordMax && longestLine(out) > f.cfg.RecordMax:
		f.refused = tooLong(longestLine(out), f.cfg.RecordMax)
	case len(f.text)+len(out) > most:
		f.refused = fmt.Errorf("its outputs have more than %d bytes together", most)
	default:
		f.text = append(append(f.text, out...), '\n')
	}
}
