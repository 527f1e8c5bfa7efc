// Package callee holds what is the same for every program and endpoint that a role calls, in any mode.
//
//   - A Role has its limits and counters, and decides whether a failure is permanent.
//   - A Buffer holds the result of one call until it may be emitted, on disk if it is large.
//   - A Checker applies the key accept to a response.
//   - A Joiner builds the outputs and dead letters of a block from the results of its lines.
//
// The package makes no call itself.
package callee

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"weir/internal/base/platform"
	"weir/internal/failure/breaker"
	"weir/internal/record/takeover"
	"weir/internal/responsecache"
	"weir/internal/worker/calls"
	"weir/internal/worker/command"
	"weir/internal/worker/filedoc"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// terminationGrace is the default of proc.Program.GracePeriod.
const terminationGrace = 2 * time.Second

var newline = []byte{'\n'}

// ErrSeveralCalls fails a record before any call, because a retry after its second call would repeat the first.
var ErrSeveralCalls = errors.New("the record needs several calls, which idempotent: false forbids: " +
	"put a step {jq: .} before this role, which makes a record of each document, or send each line as a record")

// Func processes one record and emits its outputs.
type Func func(context.Context, stream.Record, stream.Emitter) error

// Role holds what all calls of a role share: the resolved command, the limits and the counters. For an endpoint, Program
// has only a name and limits. The handlers embed it. Its settings are immutable once the handler is built, and all other
// fields are safe for concurrent use.
type Role struct {
	proc.Program
	Tracker  calls.Tracker
	RoleName string
	Procs    int // how many processes may run concurrently; 0 for an endpoint

	// FileDocuments must wrap Handle in each handler that may call a function. It is nil unless that function may get files.
	FileDocuments *filedoc.Converter

	Checker *Checker // nil without Accept, and with Remember, whose handler checks the responses itself
	// ScreenResponse becomes pool.Config.Screen. Unlike Checker, it also applies with Remember.
	ScreenResponse func(ctx context.Context, r *stream.Record, response []byte) error
	// HadCountMismatch is set once the program or endpoint has responded to some lines with more or fewer lines. Equal
	// counts then no longer prove that each response belongs to its line.
	HadCountMismatch atomic.Bool

	spillDir      string // Config.SpillDir
	maxBlockBytes int    // Config.BlockMax
	splitsOutput  bool   // Config.SplitsOutput
	callsFunction bool   // Config.Function is set, and gets no files
	isFunction    bool   // Config.Function is set
	hasBody       bool   // Config.Body is set
	takesBuffers  bool   // Config.TakesBuffers
}

// NewProgram validates cfg and resolves its command. If the program is missing or not executable, the error is a
// *stream.ConfigError.
func NewProgram(cfg workerconfig.Config) (*Role, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("worker: %w", err)
	}
	p := &Role{RoleName: cfg.Role, Procs: cmp.Or(cfg.Procs, platform.AvailableCPUs()), maxBlockBytes: cfg.BlockMax, spillDir: cfg.SpillDir}
	p.Dir, p.GracePeriod, p.BeforeStart, p.MaxMemory = cfg.Dir, terminationGrace, cfg.BeforeStart, cfg.MaxMemory
	p.Deadline, p.Attempts = cmp.Or(cfg.Deadline, workerconfig.DeadlineEach), cmp.Or(cfg.Attempts, stream.AttemptsDefault)
	p.MaxOutput = cmp.Or(cfg.RecordMax, stream.RecordBytesMax) + 1
	if cfg.Deadline == 0 && (cfg.Line || cfg.Frame) && !cfg.UsesFiles() {
		p.Deadline = workerconfig.DeadlineDefault
	}
	err := command.Resolve(&p.Program, cfg)
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	if p.Checker, err = NewChecker(cfg.Accept, nil, cfg.Line || cfg.Blocks); err != nil {
		return nil, err
	}
	if checker := p.Checker; checker != nil {
		p.ScreenResponse = func(ctx context.Context, r *stream.Record, response []byte) error {
			return checker.Check(ctx, r, r.Body, response)
		}
	}
	p.OKExitCodes[0] = true
	for _, code := range cfg.OK {
		p.OKExitCodes[code] = true
	}
	log := cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)).With("role", cfg.Role)
	p.StderrLog = &proc.OutputLog{Log: log, Name: "stderr", Level: slog.LevelWarn}
	p.GreetingLog = &proc.OutputLog{Log: log, Name: "stdout before the first read", Level: slog.LevelWarn}
	p.callsFunction, p.hasBody = cfg.Function != nil && !cfg.UsesFiles(), cfg.Body != ""
	p.takesBuffers, p.isFunction = cfg.TakesBuffers(), cfg.Function != nil
	p.FileDocuments = filedoc.New(cfg)
	if cfg.WarnsOfReruns {
		p.Tracker.RerunLog = log
	}
	p.Tracker.NonIdempotent, p.splitsOutput = cfg.NonIdempotent, cfg.SplitsOutput
	return p, nil
}

// HasGenerator reports whether the program is a function, which may yield any amount of output for one line.
func (p *Role) HasGenerator() bool { return p.isFunction }

// TakesBuffers implements docbuffer.Consumer for the handlers that embed p.
func (p *Role) TakesBuffers() bool { return p.takesBuffers }

// ConsumesFileRefs implements fileref.Consumer for the handlers that embed p.
func (p *Role) ConsumesFileRefs() bool { return p.FileDocuments.LoadsFileRefs() }

// NewEndpoint returns the Role of an endpoint, still without its Checker. The defaults of cfg must be filled in.
func NewEndpoint(cfg workerconfig.HTTPConfig) *Role {
	p := &Role{RoleName: cfg.Role, Program: proc.Program{Name: cfg.Role, MaxOutput: cfg.RecordMax + 1, Attempts: cfg.Attempts}}
	p.Tracker.NonIdempotent, p.takesBuffers = cfg.NonIdempotent, cfg.Document != nil
	if cfg.WarnsOfReruns {
		p.Tracker.RerunLog = cfg.Log.With("role", cfg.Role)
	}
	return p
}

// Calls returns how many calls were made, and how many the response cache saved, since the handler was created.
func (p *Role) Calls() responsecache.Calls { return p.Tracker.Totals() }

// DescribeFunction reports whether the role calls a function for JSON documents, and whether it has the key body.
func (p *Role) DescribeFunction() (isFunction, hasBody bool) { return p.callsFunction, p.hasBody }

// BlockMax returns the size in bytes of the largest block that the program accepts, if blocks may exceed the record
// limit. Otherwise it returns 0.
func (p *Role) BlockMax() int { return p.maxBlockBytes }

// CalledService implements breaker.Caller, so that the role has a circuit breaker.
func (*Role) CalledService() (breaker.Service, bool) { return breaker.Service{}, true }

// IsPermanentFailure reports whether err is definitely the fault of the input, so that no retry will follow. That is
// the case if the program exited with code 65, printed too much, or failed on the record's last attempt.
func (p *Role) IsPermanentFailure(ctx context.Context, err error, attempt int) bool {
	if err == nil || ctx.Err() != nil {
		return false
	}
	// This is weir's own exit code for the error's class: 65 for a poison record, and 0 for an unclassified failure.
	code := stream.ExitCode(err)
	return code == proc.ExitDataErr || errors.Is(err, proc.ErrOutputTooLarge) || code == 0 && attempt >= p.Attempts
}

// AcquireOrReturn takes a slot of a semaphore for a record that has had no call. If the wait is long, and other nodes could
// take the record, it fails with the error that returns the record to its sender.
func AcquireOrReturn(ctx context.Context, permit *takeover.Permit, semaphore chan struct{}) error {
	err := takeover.Send(ctx, permit, semaphore, struct{}{})
	if err == takeover.ErrBusy {
		return stream.Retry(0, err)
	}
	return err
}
