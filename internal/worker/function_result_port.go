package worker

// The outputs of a function with `output: files` are its files. What it returns goes to the port "result", as lines.

import (
	"bytes"
	"context"
	"maps"

	"weir/internal/record/document"
	"weir/stream"
)

const resultPort = "result"

// resultCollector holds a call's results back until its files are emitted, so that a failure leaves nothing downstream.
type resultCollector struct {
	stream.Emitter
	results []stream.Out
}

func (c *resultCollector) Emit(ctx context.Context, out stream.Out) error {
	if out.Port != "" {
		return c.Emitter.Emit(ctx, out)
	}
	header := maps.Clone(document.Unmark(out.Header))
	delete(header, stream.HeaderRecord)
	// The results of a generator arrive joined, like those for any file.
	for line := range bytes.SplitSeq(bytes.Clone(bytes.TrimSuffix(out.Body, newline)), newline) {
		c.results = append(c.results, stream.Out{Body: line, Key: bytes.Clone(out.Key), Header: header, Port: resultPort})
	}
	return nil
}
