// Package worker builds the handlers that run external programs and call HTTP endpoints. It only composes the packages
// below it, which DESIGN.md lists. The settings are in package workerconfig.
//
// A record is one line or a block of complete lines. It passes through these layers, of which the first two are optional:
//
//	remember ──cache misses──> batch ──> longrun (mode line or frame), or endpoint
//	    └────────────────────> each (a process for every record)
//
// The outermost layer splits records into JSON documents and merges the responses (docmerge), if the role asks for that.
// Retrying a failed record is left to its sender, and no layer interprets stderr.
package worker

import (
	"cmp"
	"context"
	"io"
	"os"
	"slices"

	"weir/internal/worker/batch"
	"weir/internal/worker/callee"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/each"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/longrun"
	"weir/internal/worker/proc"
	"weir/internal/worker/remember"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// ExitError describes how a failed program exited.
type ExitError = proc.ExitError

// New resolves the program's executable and returns the handler for the configured mode. If the program is missing or
// not executable, the error is a *stream.ConfigError.
func New(cfg workerconfig.Config) (stream.Handler, error) {
	if cfg.Body != "" {
		cfg.Document = cmp.Or(cfg.Document, new(workerconfig.Document))
	}
	docs, err := docmerge.NewProgramSplitter(cfg)
	if err != nil {
		return nil, err
	}
	p, err := callee.NewProgram(cfg)
	switch {
	case err != nil:
		return nil, err
	case cfg.Slices != nil:
		return longrun.NewSliceHandler(p, cfg), nil
	case cfg.Remember != nil:
		return remember.ForProgram(p, cfg, docs), nil
	case cfg.Batch != nil && cfg.Line:
		return batch.ForProgram(longrun.NewLineHandler(p, cfg).Handler, cfg, docs), nil
	case cfg.Batch != nil:
		return batch.ForProgram(longrun.NewFrameHandler(p, cfg).Handler, cfg, docs), nil
	case cfg.Line || cfg.Frame:
		return longrun.NewHandler(p, cfg, docs), nil
	}
	return each.NewHandler(p, cfg, docs), nil
}

// HTTP returns a handler that posts each record's body to an endpoint. The response body, minus a final newline, is the
// output, and an empty response produces none. Indented JSON becomes one line. The header Weir-Id holds the record's
// ID as 80 hex digits, and is the same on every attempt. Weir-Attempt holds the attempt number.
//
// The outcome of a request determines what happens to the record:
//
//   - A 2xx status acks it.
//   - An unreachable endpoint, or a response that asks for a later retry (see endpoint.Client.ClassifyResponse), is a
//     stream.Retry, which blames no record.
//   - A status in HTTPConfig.Dead is a stream.Poison, and so is 302 or 303 after any method but GET and HEAD.
//   - An untrusted certificate is a *stream.ConfigError.
//   - Everything else is a failed attempt: another status, a redirect that is not followed, a timeout, a truncated or
//     oversized response, a blank one that claims to be JSON, or one that Accept rejects.
//
// The role's circuit breaker keeps records from using their attempts while the endpoint fails all of them.
//
// Errors never contain a header, or the URL's user, password, path or query.
func HTTP(cfg workerconfig.HTTPConfig) (stream.Handler, error) {
	h, err := endpoint.NewHandler(cfg)
	switch {
	case err != nil:
		return nil, err
	case cfg.Remember != nil:
		return remember.ForEndpoint(h), nil
	case cfg.Batch != nil:
		return batch.ForEndpoint(h, h.Splitter, cfg.Tombstones), nil
	}
	return h, nil
}

// Func returns a handler in which the Go function f takes the place of a role's program. f receives documents as
// configured by d, with their buffers, or arbitrary text if d is nil.
func Func(d *workerconfig.Document, role string, f func(context.Context, stream.Record, stream.Emitter) error) stream.Handler {
	return stream.Each(docmerge.NewSplitter(d, role, false).WithBuffers().Wrap(f))
}

// Merge returns a handler that combines the Parts of each record as cfg specifies. Parts that cannot be combined fail
// the record with a stream.Poison that names the role they came from.
func Merge(cfg workerconfig.MergeConfig) stream.Handler { return docmerge.NewMergeHandler(cfg) }

// Prints prepares a program that only produces data, as for a tap. It returns a function that runs the program once,
// without input. The program prints to stdout, a file that the caller closes.
//
// Child processes may outlive the program and keep printing. After the program has exited, the function therefore calls
// readRemaining, in which the caller reads that output. If readRemaining reports that stdout is still open, the children
// are killed.
//
// The function returns nil for exit code 0 and the codes in cfg.OK. Any other exit is an error, as is a command that cannot
// be run, which gives a *stream.ConfigError. The function terminates the program and its descendants when ctx is done. It
// must be used by one goroutine only.
func Prints(cfg workerconfig.Config) (func(ctx context.Context, stdout *os.File, readRemaining func() (stillOpen bool)) error, error) {
	p, err := callee.NewProgram(cfg)
	if err != nil {
		return nil, err
	}
	once := each.NewRunner(p, cfg)
	return func(ctx context.Context, stdout *os.File, readRemaining func() bool) error {
		return once.RunOnce(ctx, nil, stdout, readRemaining)
	}, nil
}

// Reads prepares a program that consumes a complete input, as for a whole-input role. It returns a function that runs the
// program once, with stdin as its entire input, and waits for it to exit. The caller owns the files stdin and stdout.
// Errors are as for Prints, and exit code 75 (EX_TEMPFAIL) is a stream.Retry. The function is safe for concurrent use.
func Reads(cfg workerconfig.Config) (func(ctx context.Context, stdin, stdout *os.File) error, error) {
	p, err := callee.NewProgram(cfg)
	if err != nil {
		return nil, err
	}
	return each.NewRunner(p, cfg).RunWhole, nil
}

// NewSink resolves the program's executable and returns a sink that runs it once for each batch of records.
func NewSink(cfg workerconfig.Config) (stream.Sink, error) {
	p, err := callee.NewProgram(cfg)
	if err != nil {
		return nil, err
	}
	return each.NewSink(p), nil
}

// TryLoad returns why the program of cfg cannot work, as far as that shows without a record:
//
//   - The shell must accept the syntax of cfg.Sh.
//   - A function must load. The error has its traceback.
//   - Any other long-running program must get as far as waiting for input.
//
// A program that runs once for each input is not started, since it would take an empty input for a real one.
func TryLoad(ctx context.Context, cfg workerconfig.Config) error {
	cfg.Procs = 1
	p, err := callee.NewProgram(cfg)
	if err == nil && cfg.Sh != "" {
		err = checkShellSyntax(ctx, cfg)
	}
	switch {
	case err != nil:
		return err
	case cfg.Function != nil:
		return longrun.LoadFunction(ctx, p, cfg)
	case cfg.Line || cfg.Frame:
		return p.TryStart(ctx)
	}
	return nil
}

// checkShellSyntax makes the shell parse cfg.Sh without running it.
func checkShellSyntax(ctx context.Context, cfg workerconfig.Config) error {
	cfg = workerconfig.Config{Sh: cfg.Sh, IgnoresPipeFailures: true}
	shell, err := callee.NewProgram(cfg)
	if err != nil {
		return err
	}
	shell.Argv = slices.Insert(shell.Argv, 1, "-n")
	return each.NewRunner(shell, cfg).RunOnce(ctx, nil, io.Discard, nil)
}
