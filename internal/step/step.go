// Package step has the table of the built-in steps (kinds.go), and runs them. A step with state is a folder below it: see package kind.
// Each other step has a file here, and so has a Go function over lines (function.go).
//
// A step works line by line within a record. A line that fails becomes a dead letter by itself, and the other lines go on. The outputs
// follow from the record alone, so they have the same IDs at every attempt.
//
//	record → lines (worker.go) → the taker of its kind (kinds.go) → a block for each port (output.go)
//
// Only a step with state starts goroutines, within a call (stateful.go).
// Each call of Handle has one timer, which ends endless filters (watchdog.go).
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
	"weir/internal/step/window"
	"weir/stream"
)

const (
	// DefaultDeadline is how long a line may take by default. Lines take microseconds, and an endless filter may fill memory meanwhile.
	DefaultDeadline = 10 * time.Second
	// lineOutputsMin is how many bytes the outputs of one line may have together, or one record's worth if that is more. They are all
	// in memory at once, since a line that fails must leave none.
	lineOutputsMin = 16 << 20
)

// Config says what a step does.
type Config struct {
	Settings
	Role string
	Dir  string // where relative paths begin
	Func Func   // the code that Settings.Go names

	Attempts int            // of Func, for a line that it wants to retry; 0 = stream.AttemptsDefault
	Backoff  stream.Backoff // between these
	Log      *slog.Logger   // gets warnings, and the panics of Func; nil = discard

	Deadline  time.Duration // for one line; 0 = DefaultDeadline, or none for Func. The role needs no Deadline of its own
	RecordMax int           // bytes of an output; 0 = stream.RecordBytesMax

	// OneToOne makes a record of each output line, for roles downstream that take a record for one document: HTTP roles and sinks, roles
	// with output: merge or requires, and merges of single lines. Otherwise the lines of a record's output stay together.
	OneToOne bool
	// Interleaves makes the outputs leave in the order of their lines, and not port by port. A record then ends where the port changes.
	Interleaves bool
	// Unnumbered leaves stream.HeaderAt out of the outputs. Set it where no built-in step is next: it saves a header for each record.
	Unnumbered bool
	// Tombstones lists the ports by which a tombstone leaves unchanged. If there is none, it counts as a blank line.
	Tombstones []string
	// Endless says that a tap upstream never ends.
	Endless bool
	// Pruning says which fields the step may leave out.
	Pruning Pruning

	// These are for steps with state.
	Inputs  func() *window.Inputs                                  // The result says what leads to the role. A dedupe can do without.
	Flow    func() *window.Flow                                    // The result says which lines are on their way to the role. It may be nil.
	DeadRow func(ctx context.Context, row []byte, why error) error // stores a dead letter; nil: there is no place for it
	Hooks   *stream.Hooks
	// SpillDir is the directory for temporary files. If it is empty, they are in os.TempDir.
	SpillDir string

	traits Traits
	fields fieldpath.MissingCounter // set by a kind that looks for fields, when it is compiled
	runner stream.HandlerRunner     // set by one that also has work between records
}

func (c *Config) setDefaults() {
	c.traits = TraitsOf(&c.Settings)
	if c.Func == nil {
		c.Deadline = cmp.Or(c.Deadline, DefaultDeadline)
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.RecordMax = cmp.Or(c.RecordMax, stream.RecordBytesMax)
}

// outputsMax is how many bytes the outputs of one line may have together.
func (c *Config) outputsMax() int { return max(c.RecordMax, lineOutputsMin) }

// step is a stream.Handler. Only its pool and its flag change.
type step struct {
	cfg       Config
	workers   sync.Pool
	succeeded atomic.Bool
}

// New compiles a step. Its handler only computes, so the role needs one handler loop for each core.
func New(cfg Config) (stream.Handler, error) {
	cfg.setDefaults()
	set := slices.DeleteFunc(slices.Clone(Kinds), func(k Kind) bool { return !k.isSet(&cfg.Settings) })
	if len(set) != 1 {
		return nil, errors.New("a step needs exactly one kind, such as jq or parse")
	}
	newTaker, err := set[0].compile(&cfg)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", set[0].Name, err)
	}
	if cfg.Pruning.Prunes {
		newTaker = cfg.withPruning(newTaker)
	}
	s := &step{cfg: cfg}
	s.workers.New = func() any { return newWorker(&s.cfg, newTaker()) }
	if cfg.runner != nil {
		return running{counting{s, cfg.fields}, cfg.runner}, nil
	}
	if cfg.fields != nil {
		return counting{s, cfg.fields}, nil
	}
	return s, nil
}

// counting is a step that also counts the lines that lack its fields.
type counting struct {
	*step
	fieldpath.MissingCounter
}

// running is a step that also has work between records.
type running struct {
	counting
	stream.HandlerRunner
}

// Succeeded reports whether the step has processed a line without an error, even if it has emitted nothing for it.
func (s *step) Succeeded() bool { return s.succeeded.Load() }

// Handle works on the records one after the other. Several goroutines may call it.
func (s *step) Handle(ctx context.Context, b *stream.Batch) error {
	w := s.workers.Get().(*worker)
	w.handle(ctx, b)
	if w.succeeded && !s.succeeded.Load() {
		s.succeeded.Store(true)
	}
	s.workers.Put(w) // not after a panic, which may leave the worker in any state
	return context.Cause(ctx)
}
