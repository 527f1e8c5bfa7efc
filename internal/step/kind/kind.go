// Package kind is the interface for implementing a stateful step. The step's package declares a Kind and implements a
// Step. Package step has the table of all kinds and does the rest: it splits records into lines, runs the filters on
// all cores, and creates output records and dead letters.
//
//	lines ──> Read, on all cores ──> ApplyLine, in input order ──> Flush ──> commit
//
// One commit stores the step's state, its output, and the IDs of the input records, by which redeliveries are recognized.
//
// Code outside the steps depends only on a step's Traits, never on its kind. See contributing/add-a-step.md.
package kind

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/internal/state/operator"
)

// A Kind declares a kind of step that processes JSON lines in order and keeps state. The type parameter Settings is its
// configuration. Found is the data that Step.Read extracts from each line and passes to Step.ApplyLine, such as a key.
type Kind[Settings, Found any] struct {
	Name string // the YAML key that selects this kind in a role
	Doc  string // describes that key to users
	// Type decodes the value of that key into Settings. weir includes the Settings, encoded as JSON, in the hash that
	// identifies what a role runs.
	Type    configkey.Type[*Settings]
	Refuses []RejectedKeys // keys of the pipeline file that a role of this kind must not have

	// Traits describes the step to the rest of weir. It is called often, so it must not do I/O or compile filters. It
	// may be nil.
	Traits func(*Settings) Traits
	// Filters returns the jq filters that Step.Read needs. Read runs one by passing its index in this list to
	// Document.RunFilter.
	Filters func(*Settings) []string
	// Lasting selects the settings that must stay the same from run to run, because stored state depends on them. It returns
	// a copy of its argument without the other settings, which may change. If Lasting is nil, no setting may change.
	Lasting func(Settings) Settings
	// Open creates the step. It is called whenever a node becomes the owner of the step's state.
	Open func(*Settings, Env) Step[Found]
}

// Env describes the pipeline and the node on which a step runs.
type Env struct {
	Endless  bool   // the input is unbounded: some upstream tap never ends
	SpillDir string // the directory for temporary files; empty means os.TempDir
	Log      *slog.Logger
}

// RejectedKeys lists role keys that a kind of step does not allow, with an explanation for the user. It is used where
// the default error, which lists the roles that do allow the key, would not help.
type RejectedKeys struct {
	Keys []string
	Why  string
}

// A Step processes lines in batches. All state changes and outputs of a batch are committed atomically, so each line
// takes effect exactly once, even if a node fails.
//
// A Step may update its in-memory state before the batch is committed, and never has to undo that. After an error from
// any method but Read, the Step is not used again.
type Step[Found any] interface {
	// Read extracts the data that ApplyLine needs from a line. An error makes the line a dead letter. Read runs concurrently
	// on all cores and may see a line twice, so it must not modify anything or retain doc. No other method runs at the
	// same time.
	Read(ctx context.Context, doc *Document) (Found, error)
	// ApplyLine applies a line to the state, and emits its outputs. It is called in input order, for each line that Read
	// accepted. Reads from tx see only what earlier batches have written.
	ApplyLine(tx *operator.Tx, line *Line, found Found) error
	// Flush ends a batch. It writes the changes that the step has buffered in memory to tx.
	Flush(tx *operator.Tx) error
	// Advance does a bounded amount of work between batches, such as deleting expired keys. It is called again as long as
	// it returns more. See [operator.Operator].
	Advance(ctx context.Context, tx *operator.Tx) (more bool, err error)
}

// A Document is a line that has been loaded as JSON.
type Document struct {
	Machine *jq.Machine // the jq evaluator into which the line is loaded
	key     []byte
}

// RunFilter runs the filter with the given index, and returns its output. It fails unless there is exactly one output.
func (d *Document) RunFilter(ctx context.Context, filter int) (jq.Value, error) {
	values, err := d.Machine.Run(ctx, filter)
	if err != nil {
		return jq.Value{}, err
	}
	if len(values) != 1 {
		return jq.Value{}, fmt.Errorf("the filter has %d outputs, and needs exactly one", len(values))
	}
	return values[0], nil
}

// Key returns a canonical encoding of v, which is identical for equal values such as 1 and 1.0. The result is valid
// until the next call.
func (d *Document) Key(v jq.Value) []byte {
	d.key = v.AppendKey(d.key[:0])
	return d.key
}

// A Line is the input to Step.ApplyLine, together with its Output. It is valid only during that call.
type Line struct {
	Text   []byte // without the trailing newline
	Origin uint64 // identifies the partition that the line comes from
	Output
}

// Output receives the results for a line. A port is either "", the default port, or one of Traits.Ports. Lines sent to
// a named port without an edge are dropped.
type Output interface {
	// Pass forwards the line unchanged.
	Pass(port string)
	// Emit emits a copy of text as a new line. If text does not fit in a record, the input line fails instead.
	Emit(port string, text []byte)
	// Fail makes the line a dead letter. It does not undo outputs or state changes.
	Fail(reason error)
}

// SpanType returns the decoder for a key whose value is a length of event time, such as the size of a window. The value
// must be at least minSpan. In addition to Go durations, the decoder accepts a number of days, such as "7d".
func SpanType(minSpan time.Duration) configkey.Type[time.Duration] {
	const day, maxDays = 24 * time.Hour, 3660 // Ten years cannot overflow, even if several spans are added.
	return configkey.NewType(configkey.TextSchema, func(d *configkey.Decoder, n configkey.Node, key string) (time.Duration, error) {
		text, err := d.Text(n, key)
		if err != nil {
			return 0, err
		}
		span, err := time.ParseDuration(text)
		if number, ok := strings.CutSuffix(text, "d"); ok {
			var days uint64
			days, err = strconv.ParseUint(number, 10, 64)
			span = time.Duration(min(days, maxDays+1)) * day
		}
		switch {
		case err != nil:
			return 0, d.Errorf(n, "%s must be a duration such as 30s, 2m or 1d, not %q", key, text)
		case span < minSpan || span > maxDays*day:
			return 0, d.Errorf(n, "%s is %s, but must be %v to %dd", key, text, minSpan, maxDays)
		}
		return span, nil
	})
}
