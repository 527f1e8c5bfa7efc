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

// Func is a user's Go function that processes one line at a time. It calls emit for each output.
type Func = func(ctx context.Context, line []byte, emit func(out []byte)) error

// goKind declares the go step, which calls a Func for each line.
var goKind = Kind{
	Name: "go",
	Keys: func(s *Settings) configkey.Set {
		return configkey.Set{"go": configkey.Text.Bind(&s.Go, configkey.ChangesResults,
			"The name of a Go function. Only a program that has it can serve the role.")}
	},
	// The function is compiled into the user's program, so unlike a script, it cannot be shipped to other nodes.
	UserCode: true,
	isSet:    func(s *Settings) bool { return s.Go != "" },
	traits:   func(s *Settings) Traits { return Traits{Func: s.Go} },
	compile: func(cfg *Config) (func() lineProcessor, error) {
		return func() lineProcessor { return newFuncProcessor(cfg) }, nil
	},
}

// funcProcessor runs the go step for one line at a time. Other steps, such as jq, cancel a line that takes long and
// start it again. This step never does, because a Go function may have side effects.
type funcProcessor struct {
	cfg  *Config
	emit func([]byte) // the method value of bufferOutput, allocated once

	// State of the current call.
	line      []byte // a copy of the input, which the function may modify
	outputs   []byte // the buffered outputs, each followed by a newline
	outputErr error  // set if an output exceeds a size limit
}

func newFuncProcessor(cfg *Config) lineProcessor {
	f := &funcProcessor{cfg: cfg}
	f.emit = f.bufferOutput
	return f
}

// processLine calls the function until it succeeds, returns an error that is not a stream.Retry, or runs out of
// attempts. w is the state of the goroutine that is processing the line's record. processLine appends the outputs to
// w.defaultOutput, which collects the record's output for the default port.
func (f *funcProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	for attempt := 1; ctx.Err() == nil; attempt++ {
		err := cmp.Or(f.callOnce(ctx, line), f.outputErr)
		// If the input record is an entire file, its output must fit into one record of RecordMax bytes. Each output record
		// carries the file's name, so with several of them, a sink would overwrite one with the next. The check does not
		// apply with OneToOne, a setting that asks for a separate record for each output line.
		if size := len(w.defaultOutput.text) + len(f.outputs) - 1; err == nil && w.isWholeFile && !f.cfg.OneToOne && size > f.cfg.RecordMax {
			return outputTooLongError(size, f.cfg.RecordMax)
		}
		if err == nil {
			w.extendOutput(w.defaultOutput, append(w.defaultOutput.text, f.outputs...), bytes.Count(f.outputs, newline))
			return nil
		}
		retryDelay, retryable := stream.RetryAfter(err)
		if !retryable || attempt >= cmp.Or(f.cfg.Attempts, stream.AttemptsDefault) {
			// Do not use %w: if the caller found a stream.Retry inside the error, it would have the entire record redelivered.
			return fmt.Errorf("%v", err)
		}
		// Wait for the delay that the function requested or for this attempt's backoff delay, which Pause computes, whichever
		// is longer. The loop condition checks ctx.
		_ = wait.Sleep(ctx, max(retryDelay, f.cfg.Backoff.OrDefault().Pause(attempt)))
	}
	return context.Cause(ctx)
}

// callOnce makes one attempt, and converts a panic into an error.
func (f *funcProcessor) callOnce(ctx context.Context, line []byte) (err error) {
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
	f.line, f.outputs, f.outputErr = append(f.line[:0], line...), f.outputs[:0], nil
	return f.cfg.Func(ctx, f.line, f.emit)
}

// bufferOutput holds an output until the call has succeeded. A single trailing newline does not count as an extra line.
func (f *funcProcessor) bufferOutput(out []byte) {
	out = bytes.TrimSuffix(out, newline)
	switch limit := f.cfg.maxLineOutputBytes(); {
	case len(out) > f.cfg.RecordMax && longestLineLen(out) > f.cfg.RecordMax:
		f.outputErr = outputTooLongError(longestLineLen(out), f.cfg.RecordMax)
	case len(f.outputs)+len(out) > limit:
		f.outputErr = fmt.Errorf("its outputs have more than %d bytes together", limit)
	default:
		f.outputs = append(append(f.outputs, out...), '\n')
	}
}
