// Package kind is all that the folder of a step with state needs: it declares a Kind, and implements a Step. Package step has the table
// of all kinds, and does the rest: it cuts records into lines, runs the filters on all cores, and makes records and dead letters.
//
//	lines ──> Read, on all cores ──> Take, in their order ──> Flush ──> one commit: IDs, state and output
//
// Code outside the steps asks for the Traits of a step, and never for its kind. docs/design.md says how to add one.
package kind

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/state/operator"
	"weir/internal/step/jq"
)

// A Kind is a kind of step that takes JSON lines in their order, and keeps state. Found is what it needs to know of a line.
type Kind[Settings, Found any] struct {
	Name    string               // the key of a role that selects it
	Doc     string               // describes that key to users
	Type    keys.Type[*Settings] // reads the value of that key. Its JSON is part of the program hash.
	Refuses []RejectedKeys       // These keys of a role make no sense with it.

	// Traits does no I/O and compiles nothing, since it is called often. It may be nil.
	Traits func(*Settings) Traits
	// Filters returns the jq filters that Read runs. Document knows them by their places in this list.
	Filters func(*Settings) []string
	// Lasting returns the settings without those that may change while the state stays. If it is nil, none may change.
	Lasting func(Settings) Settings
	// Open makes the step whenever a node becomes the owner of its state.
	Open func(*Settings, Env) Step[Found]
}

// Env is what a step knows of its pipeline and its node.
type Env struct {
	Endless  bool   // A tap upstream never ends.
	SpillDir string // Temporary files go there, or to os.TempDir if it is empty.
	Log      *slog.Logger
}

// RejectedKeys says why a step cannot have some keys, where a list of the roles that can would not help.
type RejectedKeys struct {
	Keys []string
	Why  string
}

// A Step gets its lines in batches, and all that it does with one batch is committed together. So each line has its effect once,
// whichever node dies. An error of any method but Read ends the step, so what it keeps in memory may be ahead of the store.
type Step[Found any] interface {
	// Read finds what Take needs of a line. An error makes the line a dead letter. Read must change nothing and keep nothing of doc,
	// since it runs on all cores at once, and may get a line twice. No other method runs meanwhile.
	Read(ctx context.Context, doc *Document) (Found, error)
	// Take gets each line that Read has accepted, in order. tx shows only what earlier batches have stored.
	Take(tx *operator.Tx, line *Line, found Found) error
	// Flush ends a batch. It puts into tx what the step has kept in memory meanwhile.
	Flush(tx *operator.Tx) error
	// Advance does work between batches, such as dropping old keys: see [operator.Operator].
	Advance(ctx context.Context, tx *operator.Tx) (more bool, err error)
}

// A Document is a line that is loaded as JSON.
type Document struct {
	Machine *jq.Machine
	key     []byte
}

// One returns the output of a filter, which must have exactly one.
func (d *Document) One(ctx context.Context, filter int) (jq.Value, error) {
	values, err := d.Machine.Run(ctx, filter)
	if err != nil {
		return jq.Value{}, err
	}
	if len(values) != 1 {
		return jq.Value{}, fmt.Errorf("the filter has %d outputs, and needs exactly one", len(values))
	}
	return values[0], nil
}

// Key returns a text that is the same for equal values, such as 1 and 1.0. It is lent until the next call.
func (d *Document) Key(v jq.Value) []byte {
	d.key = v.AppendKey(d.key[:0])
	return d.key
}

// A Line is lent to one call of Take.
type Line struct {
	Text   []byte // It has no newline at its end.
	Origin uint64 // It is the same for all lines of one partition.
	Output
}

// Output takes what comes of a line. A port is "" for the plain one, or one of Traits.Ports, which drops its lines if it has no edge.
type Output interface {
	// Pass hands the line on as it is.
	Pass(port string)
	// Emit hands on a copy of text as a new line. If no record can hold that, the line fails instead.
	Emit(port string, text []byte)
	// Fail makes a dead letter of the line. It takes back neither outputs nor changes of the state.
	Fail(why error)
}

// SpanType is a duration between the times of lines. It may be whole days, as in 7d.
func SpanType(least time.Duration) keys.Type[time.Duration] {
	const day, daysMax = 24 * time.Hour, 3660 // Ten years are far from an overflow, also if several are added.
	return keys.NewType(keys.TextSchema, func(d *keys.Decoder, n keys.Node, key string) (time.Duration, error) {
		text, err := d.Text(n, key)
		if err != nil {
			return 0, err
		}
		span, err := time.ParseDuration(text)
		if number, ok := strings.CutSuffix(text, "d"); ok {
			var days uint64
			days, err = strconv.ParseUint(number, 10, 64)
			span = time.Duration(min(days, daysMax+1)) * day
		}
		switch {
		case err != nil:
			return 0, d.Errorf(n, "%s must be a time as 30s, 2m or 1d, not %q", key, text)
		case span < least || span > daysMax*day:
			return 0, d.Errorf(n, "%s is %s, it can be %v to %dd", key, text, least, daysMax)
		}
		return span, nil
	})
}
