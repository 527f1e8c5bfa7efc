package callfilter

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"weir/internal/base/jsonl"
	"weir/internal/expr/jq"
	"weir/stream"
)

// Body is the compiled key body of an endpoint. A Body is safe for concurrent use.
type Body struct{ filter }

// CompileBody returns the Body for a filter, or nil if the text is empty.
func CompileBody(text string) (*Body, error) {
	if text == "" {
		return nil, nil
	}
	b := new(Body)
	return b, b.compile("body", text)
}

// MayRead reports whether the request for a document may depend on one of its top-level fields.
func (b *Body) MayRead(field string) bool {
	return !b.usage.Known || b.usage.Passes || slices.Contains(b.usage.Fields, field)
}

// Build returns the JSON request for a document. If the filter fails, or does not give exactly one value other than null,
// the error is a stream.Poison.
func (b *Body) Build(ctx context.Context, document []byte) (request []byte, err error) {
	err = b.run(ctx, jsonl.Trim(document), func(outputs []jq.Value) error {
		switch {
		case len(outputs) != 1:
			return fmt.Errorf("the filter returned %d values, but a request needs exactly one", len(outputs))
		case outputs[0].Kind() == jq.Null:
			return errors.New("the filter returned null")
		}
		request = outputs[0].AppendCompact(nil)
		return nil
	})
	switch {
	case err == nil:
		return request, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	return nil, stream.Poison(fmt.Errorf("body: %w", err))
}
