// Package step defines and runs weir's built-in steps: parse, jq, route, lookup, aggregate, dedupe and go.
//
// kinds.go has the table of all kinds of steps. Each kind is declared in a kind_*.go file, except for stateful steps
// such as dedupe, which have a package of their own below this one (see package kind).
//
// A step splits a record into lines (worker.go), passes each to the lineProcessor of its kind (kinds.go), and collects the
// outputs in a block for each port (output.go). A line that fails becomes a dead letter of its own, and the other lines
// continue. The outputs depend on the record alone, so they get the same IDs on every delivery attempt.
//
// Only stateful steps start goroutines, and only for the duration of a call (stateful.go). Each call of Handle uses
// one timer, which cancels jq filters that do not terminate (watchdog.go).
package step

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/expr/jq"
	"weir/internal/step/window"
	"weir/stream"
)

const (
	// DefaultDeadline is the default time limit for one line. Lines normally take microseconds, and a filter that never
	// terminates may keep allocating memory until the limit is reached.
	DefaultDeadline = 10 * time.Second
	// defaultMaxLineOutputBytes limits all outputs of one line together, unless Config.RecordMax is larger. The outputs of a
	// line are buffered in memory, because a line that fails must emit nothing.
	defaultMaxLineOutputBytes = 16 << 20
)

// Config configures a step: its Settings from the pipeline file, plus what the plan and the node add to them.
type Config struct {
	Settings
	Role string
	Dir  string // base directory for relative paths
	Func Func   // for the step "go": the user's Go function that processes each line

	Attempts int            // how often Func is tried on a line if it returns a retryable error; 0 = stream.AttemptsDefault
	Backoff  stream.Backoff // delay between those attempts
	Log      *slog.Logger   // receives warnings and the panics of Func; nil discards them

	// Deadline is the time limit for one line. Zero means DefaultDeadline, or no limit for Func. The step enforces the
	// limit itself, so its role needs no separate deadline.
	Deadline time.Duration
	// RecordMax is the maximum size of an output record, in bytes. Zero means stream.RecordBytesMax.
	RecordMax int

	// OneToOne makes the step emit each output line as a record of its own. Otherwise the output lines of a record stay
	// together in a block. Set it if a downstream role treats each record as one document. That is so for HTTP roles and sinks,
	// for roles with the settings "output: merge" or "requires", and for a merge whose parts are single lines.
	OneToOne bool
	// GetsTextColumns makes a filter fail if it uses text as a number or a boolean. Set it downstream of CSV or parse.
	GetsTextColumns bool
	// Interleaves preserves input order across ports: outputs are emitted in the order of their input lines instead of port
	// by port. An output record then ends wherever the port changes.
	Interleaves bool
	// Unnumbered turns off line numbers: the outputs lack stream.HeaderAt, the header with the input line numbers. Set it
	// when no built-in step comes next, to save one header per record.
	Unnumbered bool
	// Tombstones lists the ports on which a tombstone, a broker message without a value, is forwarded unchanged. If the
	// list is empty, a tombstone is treated as a blank line.
	Tombstones []string
	// Endless is set if the input is unbounded, that is, some upstream tap never ends.
	Endless bool
	// Pruning tells the step which fields it may omit from its output.
	Pruning Pruning

	// The fields from here to SpillDir apply only to stateful steps.
	//
	// Inputs describes the partitions that feed the role, from which a step derives its watermark. It is optional for dedupe.
	Inputs func() *window.Inputs
	// Flow returns a snapshot of the pipeline's progress, which shows whether records are still on their way to the role. It
	// may be nil.
	Flow func() *window.Flow
	// DeadRow stores an output row of an aggregate as a dead letter, for example because it is too large. It is nil if there is
	// no store for dead letters.
	DeadRow    func(ctx context.Context, row []byte, reason error) error
	PlantedBug string // set only by the simulator and by tests
	// SpillDir is the directory for temporary files. Empty means os.TempDir.
	SpillDir string

	traits           Traits
	inspects         func() func(field string) bool // the result of inspectedFields, which is computed at its first use
	copies           func() map[string][]string     // likewise, the result of jq.CopiedNames
	fieldCounter     fieldpath.MissingCounter       // set during compilation by kinds that count missing fields
	backgroundRunner stream.HandlerRunner           // set during compilation by kinds that also do background work
}

func (c *Config) setDefaults() {
	settings := c.Settings
	c.traits, c.inspects = TraitsOf(&settings), sync.OnceValue(func() func(string) bool { return inspectedFields(&settings) })
	c.copies = sync.OnceValue(func() map[string][]string { return jq.CopiedNames(settings.JQ) })
	if c.Func == nil {
		c.Deadline = cmp.Or(c.Deadline, DefaultDeadline)
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.RecordMax = cmp.Or(c.RecordMax, stream.RecordBytesMax)
}

// maxLineOutputBytes returns the limit on the total size of the outputs of one line.
func (c *Config) maxLineOutputBytes() int { return max(c.RecordMax, defaultMaxLineOutputBytes) }

// stepHandler runs a stateless step as a stream.Handler. cfg is read-only after New.
type stepHandler struct {
	cfg Config
	// scratchPool holds values of the type worker, which in this package is not a program, but only the buffers and the
	// lineProcessor for one call of Handle. Concurrent calls therefore share no buffers.
	scratchPool sync.Pool
	succeeded   atomic.Bool // some line has been processed without an error
}

// New compiles a stateless step. The handler is CPU-bound, so its role should call it from one goroutine per core.
func New(cfg Config) (stream.Handler, error) {
	cfg.setDefaults()
	selected := slices.DeleteFunc(slices.Clone(Kinds), func(k Kind) bool { return !k.isSet(&cfg.Settings) })
	if len(selected) != 1 {
		return nil, errors.New("a step needs exactly one kind, such as jq or parse")
	}
	newProcessor, err := selected[0].compile(&cfg)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", selected[0].Name, err)
	}
	if cfg.Pruning.Prunes { // the step omits the fields that no later step reads
		newProcessor = cfg.withPruning(newProcessor)
	}
	s := &stepHandler{cfg: cfg}
	s.scratchPool.New = func() any { return newWorker(&s.cfg, newProcessor()) }
	if cfg.backgroundRunner != nil {
		return backgroundHandler{countingHandler{s, cfg.fieldCounter}, cfg.backgroundRunner}, nil
	}
	if cfg.fieldCounter != nil {
		return countingHandler{s, cfg.fieldCounter}, nil
	}
	return s, nil
}

// countingHandler is a stepHandler that also counts the lines in which a field that it reads is missing.
type countingHandler struct {
	*stepHandler
	fieldpath.MissingCounter
}

// backgroundHandler is a countingHandler that also does background work, such as refreshing a lookup table.
type backgroundHandler struct {
	countingHandler
	stream.HandlerRunner
}

// Succeeded reports whether the step has processed a line without an error, even if it has emitted nothing for it. The
// role's status report uses it to point out a step in which no line has succeeded.
func (s *stepHandler) Succeeded() bool { return s.succeeded.Load() }

// Handle processes the records of a batch sequentially. It is safe for concurrent use.
func (s *stepHandler) Handle(ctx context.Context, b *stream.Batch) error {
	w := s.scratchPool.Get().(*worker)
	w.handleBatch(ctx, b)
	if w.anyLineSucceeded && !s.succeeded.Load() {
		s.succeeded.Store(true)
	}
	s.scratchPool.Put(w) // not deferred, because a panic may leave the worker in an invalid state
	return context.Cause(ctx)
}
