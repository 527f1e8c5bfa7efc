package worker

// This file applies a role's key accept. A response is checked before it is merged into its document, journaled, cached
// or emitted, so a rejected one is an ordinary failed attempt. Each kind of handler has one point for that:
//
//	with Remember            cachingHandler.lookUpOrCall, which also checks cached responses
//	with Batch               batchingHandler.tryBatch
//	mode each                program.runInSlot, so that bisection finds the rejected lines of a block
//	mode line and frame      poolHandler.handle
//	mode whole               Reads
//	an endpoint              httpHandler.post, likewise within bisection

import (
	"bytes"
	"context"
	"fmt"
	"os"

	"weir/internal/base/jsonl"
	"weir/internal/expr/urltemplate"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/calls"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

// responseChecker validates the responses of a program or an endpoint. A nil *responseChecker accepts everything.
type responseChecker struct {
	accept *callfilter.Accept
	// expectsResponsePerLine is set if each line of a record should get a response, so that a shorter output lacks one.
	// Otherwise one response may cover the entire record.
	expectsResponsePerLine bool
}

// newResponseChecker returns the checker for a filter, or nil if the filter is empty.
func newResponseChecker(filter string, secrets urltemplate.Secrets, expectsResponsePerLine bool) (*responseChecker, error) {
	accept, err := callfilter.CompileAccept(filter, secrets)
	switch {
	case err != nil:
		return nil, &stream.ConfigError{Err: err}
	case accept == nil:
		return nil, nil
	}
	return &responseChecker{accept, expectsResponsePerLine}, nil
}

// check validates the response to request, which is r's body or a slice of it. A blank line needs no response.
func (c *responseChecker) check(ctx context.Context, r *stream.Record, request, response []byte) error {
	if c == nil {
		return nil
	}
	if r.IsIndivisible() || r.Parts != nil {
		return c.accept.Check(ctx, response)
	}
	lines := 0
	for line := range bytes.Lines(request) {
		if !jsonl.IsBlank(line) {
			lines++
		}
	}
	switch {
	case lines == 1:
		return c.accept.Check(ctx, response)
	case c.expectsResponsePerLine:
		return c.accept.CheckLines(ctx, response, lines)
	}
	return c.accept.CheckLines(ctx, response, min(lines, 1))
}

// checkOutputs validates the outputs that were produced for r. Outputs to a named port pass, because the program has
// classified those itself.
func (c *responseChecker) checkOutputs(ctx context.Context, r *stream.Record, outs []stream.Out) error {
	if c == nil {
		return nil
	}
	var bodies [][]byte
	for _, o := range outs {
		if o.Port == "" {
			bodies = append(bodies, o.Body)
		}
	}
	response := bytes.Join(bodies, newline)
	if len(bodies) < len(outs) { // No response is missing: it has gone to a port.
		return c.accept.CheckLines(ctx, response, 0)
	}
	return c.check(ctx, r, r.Body, response)
}

// checkBatch fails the lines of a batch whose responses are rejected. Such a failure does not bisect the batch.
func (c *responseChecker) checkBatch(ctx context.Context, lines []*batchLine) {
	for _, l := range lines {
		if l.err != nil {
			continue
		}
		if err := c.checkOutputs(ctx, &l.record, l.outs); err != nil {
			l.err = calls.SingleRecordError(err.Error())
		}
	}
}

// holdForCheck returns a pool.Results that buffers the results for records, in place of b. Once the records are complete,
// release checks their responses, and passes the outputs or the error of each to b.
func (p *program) holdForCheck(ctx context.Context, records []stream.Record, b pool.Results) (held pool.Results, release func()) {
	results := make(heldResults, len(records))
	for i := range results {
		results[i].stderrCollector = p.newStderrCollector()
	}
	return results, func() {
		for i := range results {
			if err := p.emitIfAccepted(ctx, &records[i], &results[i], b.To(i)); err != nil {
				b.Nack(i, err)
			}
		}
	}
}

func (p *program) emitIfAccepted(ctx context.Context, r *stream.Record, result *lineResult, em stream.Emitter) error {
	switch {
	case result.err != nil:
		return result.err
	case ctx.Err() != nil: // The record may never have reached a process.
		return context.Cause(ctx)
	}
	if err := p.checker.checkOutputs(ctx, r, result.outs); err != nil {
		return err
	}
	if err := result.emitTo(ctx, em); err != nil {
		return err
	}
	return p.EmitStderr(ctx, &result.stderr, r, em)
}

// heldResults implements pool.Results by buffering the outputs and the error of each record.
type heldResults []lineResult

func (rs heldResults) To(i int) stream.Emitter { return &rs[i] }

func (rs heldResults) Nack(i int, err error) { rs[i].err = err }

// runOnceChecked is runOnce for a whole-input role with accept. The output reaches stdout only if it passes.
func (p *program) runOnceChecked(ctx context.Context, stdin, stdout *os.File) error {
	var output limitedBuffer
	err := p.runOnce(ctx, stdin, &output, nil)
	if output.overflowed {
		return &stream.ConfigError{Err: fmt.Errorf("%s printed more than %d bytes, which accept cannot check: use a jq step downstream instead",
			p.Name, proc.MaxBufferedResponseBytes)}
	}
	if err != nil {
		return err
	}
	if err := p.checker.accept.CheckLines(ctx, output.text, 1); err != nil {
		return err
	}
	_, err = stdout.Write(output.text)
	return err
}

// limitedBuffer is an io.Writer that collects up to proc.MaxBufferedResponseBytes.
type limitedBuffer struct {
	text       []byte
	overflowed bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if b.overflowed = len(b.text)+len(p) > proc.MaxBufferedResponseBytes; b.overflowed {
		return 0, bytes.ErrTooLarge
	}
	b.text = append(b.text, p...)
	return len(p), nil
}
