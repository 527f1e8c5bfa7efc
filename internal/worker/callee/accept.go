package callee

// This file applies a role's key accept. A response is checked before it is merged into its document, journaled, cached
// or emitted, so a rejected one is an ordinary failed attempt. Each kind of handler has one point for that:
//
//	with Remember            package remember, which also checks cached responses
//	with Batch               package batch, for each line of a batch
//	mode each                package each, for each process, so that bisection finds the rejected lines of a block
//	mode line and frame      package longrun, which buffers the outputs until then
//	mode whole               package each, when the program has exited
//	an endpoint              package endpoint, likewise within bisection

import (
	"bytes"
	"context"

	"weir/internal/base/jsonl"
	"weir/internal/expr/urltemplate"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/callfilter"
	"weir/stream"
)

// Checker validates the responses of a program or an endpoint. A nil *Checker accepts everything.
type Checker struct {
	accept *callfilter.Accept
	// expectsResponsePerLine is set if each line of a record should get a response, so that a shorter output lacks one.
	// Otherwise one response may cover the entire record.
	expectsResponsePerLine bool
}

// NewChecker returns the checker for a filter, or nil if the filter is empty.
func NewChecker(filter string, secrets urltemplate.Secrets, expectsResponsePerLine bool) (*Checker, error) {
	accept, err := callfilter.CompileAccept(filter, secrets)
	switch {
	case err != nil:
		return nil, &stream.ConfigError{Err: err}
	case accept == nil:
		return nil, nil
	}
	return &Checker{accept, expectsResponsePerLine}, nil
}

// Check validates the response to request, which is r's body or a slice of it. A blank line needs no response.
func (c *Checker) Check(ctx context.Context, r *stream.Record, request, response []byte) error {
	if c == nil {
		return nil
	}
	lines := countRequests(r, request)
	if lines == 1 {
		return c.accept.Check(ctx, response)
	}
	return c.accept.CheckLines(ctx, response, c.minResponses(lines))
}

// countRequests returns how many lines of request need a response, or 1 if r is not split into lines.
func countRequests(r *stream.Record, request []byte) (lines int) {
	if r.IsIndivisible() || r.Parts != nil {
		return 1
	}
	for line := range bytes.Lines(request) {
		if !jsonl.IsBlank(line) {
			lines++
		}
	}
	return lines
}

func (c *Checker) minResponses(requests int) int {
	if c.expectsResponsePerLine {
		return requests
	}
	return min(requests, 1)
}

// CheckOutputs validates the outputs that were produced for r. Outputs to a named port pass, because the program has
// classified those itself.
func (c *Checker) CheckOutputs(ctx context.Context, r *stream.Record, result *Buffer) error {
	if c == nil {
		return nil
	}
	if result.IsOnDisk() {
		return c.checkOutputsOnDisk(ctx, r, result)
	}
	var bodies [][]byte
	for _, o := range result.Outs {
		if o.Port == "" {
			bodies = append(bodies, filterInput(o))
		}
	}
	response := bytes.Join(bodies, newline)
	if len(bodies) < len(result.Outs) { // No response is missing: it has gone to a port.
		return c.accept.CheckLines(ctx, response, 0)
	}
	return c.Check(ctx, r, r.Body, response)
}

// checkOutputsOnDisk is CheckOutputs for outputs that are too large to join. Text that is not JSON is checked line by line.
func (c *Checker) checkOutputsOnDisk(ctx context.Context, r *stream.Record, result *Buffer) error {
	missing := c.minResponses(countRequests(r, r.Body))
	err := result.ForEach(func(o stream.Out) error {
		if o.Port != "" {
			missing = 0
			return nil
		}
		responses, err := c.accept.CheckEach(ctx, filterInput(o))
		missing -= responses
		return err
	})
	if err != nil || missing <= 0 {
		return err
	}
	return c.accept.Check(ctx, nil)
}

func filterInput(o stream.Out) []byte {
	if o.Buffers != nil {
		return docbuffer.ForFilter(o.Body, o.Buffers)
	}
	return o.Body
}

// CheckOne validates the response to one document.
func (c *Checker) CheckOne(ctx context.Context, response []byte) error {
	if c == nil {
		return nil
	}
	return c.accept.Check(ctx, response)
}

// CheckAll validates the output of a whole-input role, which must have at least one response. c must not be nil.
func (c *Checker) CheckAll(ctx context.Context, output []byte) error {
	return c.accept.CheckLines(ctx, output, 1)
}
