// Package callfilter runs the jq filters that surround a call of a program or an endpoint. A [Body] builds the request
// from a document, and an [Accept] decides whether the response is good. The package does no I/O.
package callfilter

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"weir/internal/expr/jq"
)

// filterTimeout is how long a filter may take for one value. The limit is meant to end a filter that loops forever.
const filterTimeout = 30 * time.Second

var errFilterTimeout = errors.New("the filter did not finish within " + filterTimeout.String())

// A filter is a compiled jq filter that is safe for concurrent use.
type filter struct {
	machines sync.Pool // of *jq.Machine
	usage    jq.FieldUsage
}

// compile compiles the filter of the given key of a role.
func (f *filter) compile(key, text string) error {
	program, err := jq.Compile(text)
	if err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	f.usage = program.Reads()
	f.machines.New = func() any { return program.NewMachine(0) } // 0 selects the default limit on the size of outputs
	return nil
}

// run evaluates the filter on a JSON value, and returns the error of the filter or of use. The outputs are valid only
// until use returns.
func (f *filter) run(ctx context.Context, value []byte, use func(outputs []jq.Value) error) error {
	m := f.machines.Get().(*jq.Machine)
	defer f.machines.Put(m)
	if err := m.Load(value); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, filterTimeout, errFilterTimeout)
	defer cancel()
	outputs, err := m.Run(ctx, 0) // 0 is the index of the only filter
	switch {
	case err == nil:
		return use(outputs)
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return err
}
