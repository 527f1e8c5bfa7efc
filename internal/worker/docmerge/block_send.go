package docmerge

// A function may get its documents in blocks, which saves a frame for each:
//
//  1. The requests for the documents of a block travel as one frame, one on each line.
//  2. The runner responds with at least one line for each request, in order. See function.Settings.AlignsResults.
//  3. Each result is merged into its own document, and the documents are emitted as a block.
//
// Nothing is emitted unless all of that succeeds. Otherwise the caller sends the lines one by one, so that a bad
// line fails alone. With batch or remember, each line is a call of its own anyway, and only the outputs are joined.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"weir/internal/base/jsonl"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/callee"
	"weir/internal/worker/function"
	"weir/internal/worker/pool"
	"weir/stream"
)

// ErrNeedsSingleLines makes a block go line by line before any call.
var ErrNeedsSingleLines = stream.Poison(errors.New("the block has a line that is not one document"))

// IsBlock reports whether each line of r is a document that succeeds or fails by itself. d may be nil.
func (d *Splitter) IsBlock(r *stream.Record) bool {
	return d != nil && d.takesBlocks && HasIndependentLines(r) && !jsonl.Valid(r.Body)
}

// RequestForLine returns what the program gets for one line of a block, or nil for a blank line. If d is nil, that is the
// line itself.
func (d *Splitter) RequestForLine(ctx context.Context, line stream.Record) (request []byte, _ error) {
	if d == nil {
		return line.Body, nil
	}
	err := d.EachRequest(ctx, line, func(r stream.Record) error {
		if request != nil {
			return stream.Poison(errors.New("a line of a block has several documents"))
		}
		request = r.Body
		return nil
	})
	return request, err
}

// MergeLine replaces the responses to one line of a block by the line's outputs. d may be nil.
func (d *Splitter) MergeLine(ctx context.Context, p *callee.Role, line stream.Record, result *callee.Buffer) {
	if d == nil || result.Err != nil {
		return
	}
	responses := *result
	*result = p.NewBuffer()
	result.StderrCollector = responses.StderrCollector
	result.Err = d.Wrap(func(ctx context.Context, _ stream.Record, em stream.Emitter) error {
		return responses.EmitTo(ctx, em)
	})(ctx, line, result)
	err := result.ForEach(func(out stream.Out) error {
		if docbuffer.Exceeds(out.Body, p.MaxOutput-1) {
			return mergedTooLargeError(p)
		}
		return nil
	})
	if err != nil {
		result.Err = err
	}
}

func mergedTooLargeError(p *callee.Role) error {
	return stream.Poison(fmt.Errorf("the merged document has more than %d bytes: raise record-max", p.MaxOutput-1))
}

// A documentBlock is a block whose requests are in flight. It is also the emitter that collects their responses.
type documentBlock struct {
	stream.Emitter
	documents documentTexts // empty without Document.Merge
	count     int           // of the requests
	requests  []byte        // newline-terminated, as are responses and output
	responses []byte
	buffers   *docbuffer.Set // of the responses
	output    []byte         // borrowed from outputBufferPool during emitMerged
	response  jsonObject     // scratch space
	err       error
}

var documentBlockPool = sync.Pool{New: func() any { return new(documentBlock) }}

// outputBufferPool is separate, because dozens of blocks wait for a process while only a few are being merged.
var outputBufferPool = sync.Pool{New: func() any { return new([]byte) }}

func (b *documentBlock) Emit(_ context.Context, out stream.Out) error {
	b.responses, b.buffers = append(append(b.responses, out.Body...), '\n'), b.buffers.With(out.Buffers.Retained())
	return nil
}

func (b *documentBlock) release() {
	b.documents.Reset()
	b.documents.TypesToRestore = nil
	b.Emitter, b.count, b.buffers, b.err = nil, 0, nil, nil
	b.requests, b.responses = b.requests[:0], b.responses[:0]
	documentBlockPool.Put(b)
}

// documentBlocks implements pool.Results.
type documentBlocks []*documentBlock

func (bs documentBlocks) To(i int) stream.Emitter { return bs[i] }

func (bs documentBlocks) Nack(i int, err error) { bs[i].err = err }

// blockMerger builds the requests of a role's blocks, and merges their responses.
type blockMerger struct {
	*callee.Role
	document *Splitter
}

// SendBlocks passes the requests for blocks of documents to submit, and emits the merged blocks to results. It checks each
// response by the key accept, so submit must not.
func (d *Splitter) SendBlocks(ctx context.Context, p *callee.Role, records []stream.Record, results pool.Results, submit SendFunc) error {
	h := blockMerger{p, d}
	blocks := make(documentBlocks, len(records))
	requests := pool.Subset{Parent: blocks}
	for i := range records {
		b := documentBlockPool.Get().(*documentBlock)
		defer b.release()
		blocks[i], b.Emitter = b, results.To(i)
		if b.err = h.addDocuments(ctx, b, records[i]); b.err == nil {
			requests.Add(records, i)
			requests.Records[len(requests.Records)-1].Body = bytes.TrimSuffix(b.requests, newline)
		}
	}
	if len(requests.Records) > 0 {
		if err := submit(ctx, requests.Records, &requests); err != nil {
			return err
		}
	}
	for i, b := range blocks {
		if b.err == nil {
			b.err = h.emitMerged(ctx, b, &records[i])
		}
		if b.err != nil {
			results.Nack(i, b.err)
		}
	}
	return nil
}

// addDocuments parses the lines of r into b, and builds their requests.
func (h blockMerger) addDocuments(ctx context.Context, b *documentBlock, r stream.Record) error {
	var storage [1]*documentMerger
	blockBytes := len(r.Body)
	if !h.document.passesBuffers {
		b.documents.TypesToRestore = r.Buffers
	}
	for line := range bytes.SplitSeq(r.Body, newline) {
		r.Body = line
		docs, err := appendDocuments(storage[:0], &r, h.document)
		if err != nil || len(docs) > 1 {
			return ErrNeedsSingleLines
		}
		for _, doc := range docs {
			request, err := h.document.request(ctx, doc, b.requests[len(b.requests):])
			if err != nil {
				return ErrNeedsSingleLines
			}
			if cap(b.requests) == 0 { // Growing step by step would allocate five times as much.
				b.requests = make([]byte, 0, min(len(request)*(blockBytes/len(line)+1), blockBytes))
			}
			b.requests = append(append(b.requests, request...), '\n')
			b.count++
			switch {
			case !h.document.Merge:
			case doc.mayBeNonFinite: // The fields were parsed from another text.
				b.documents.Add(&doc.fields, nil)
				b.buffers = b.buffers.With(nonFiniteNumbers)
			default:
				b.documents.Add(&doc.fields, doc.text)
			}
		}
		releaseDocuments(docs)
	}
	if b.count < 2 { // The runner would not recognize the frame as a block.
		return ErrNeedsSingleLines
	}
	return nil
}

// emitMerged emits the outputs of a block that has its responses.
func (h blockMerger) emitMerged(ctx context.Context, b *documentBlock, r *stream.Record) error {
	buffer := outputBufferPool.Get().(*[]byte)
	b.output = (*buffer)[:0]
	defer func() {
		*buffer, b.output = b.output, nil
		outputBufferPool.Put(buffer)
	}()
	if err := h.mergeResponses(ctx, b, r); err != nil {
		return err
	}
	if b.buffers == nil || b.buffers.HasOnlyTypedValues() {
		return h.EmitLines(ctx, b.output, b.buffers, r, b.Emitter)
	}
	for line := range bytes.Lines(b.output) { // The buffers of all lines might exceed the limit of a record.
		if err := b.Emitter.Emit(ctx, stream.Out{Body: line[:len(line)-1], Key: r.Key, Header: r.Header, Buffers: b.buffers}); err != nil {
			return err
		}
	}
	return nil
}

// mergeResponses fills b.output with the outputs of all documents.
func (h blockMerger) mergeResponses(ctx context.Context, b *documentBlock, r *stream.Record) error {
	index := -1
	b.output = slices.Grow(b.output, len(r.Body)+len(b.responses))
	for line := range bytes.SplitSeq(bytes.TrimSuffix(b.responses, newline), newline) {
		response, isFurther := bytes.CutPrefix(line, []byte(function.FurtherResult))
		if !isFurther {
			index++
		}
		if index < 0 || index >= b.count {
			break
		}
		if err := h.mergeResponse(ctx, b, index, response); err != nil {
			return err
		}
	}
	if index != b.count-1 || len(b.responses) == 0 {
		return fmt.Errorf("%s did not respond to each of the %d documents of a block from role %s", h.Name, b.count, r.From)
	}
	return nil
}

// mergeResponse appends the output for one line of the runner's response, which belongs to the document at index.
func (h blockMerger) mergeResponse(ctx context.Context, b *documentBlock, index int, response []byte) error {
	d, start := h.document, len(b.output)
	if string(response) == function.DroppedResult && d.Merge {
		return nil
	}
	if string(response) == function.DroppedResult || string(response) == function.NoResult {
		response = nil
	}
	checked := response
	if h.Checker != nil && b.buffers != nil {
		checked = docbuffer.ForFilter(response, b.buffers)
	}
	if err := h.Checker.CheckOne(ctx, checked); err != nil {
		return err
	}
	b.documents.KeepsResponseDigits = d.Merge && !d.restoresNumbers()
	switch b.response.Reset(); {
	case !d.Merge && response == nil:
		return nil
	case !d.Merge:
		b.output = append(b.output, response...)
	case response == nil:
		b.output = append(b.output, b.documents.Text(index)...)
	case d.Under != "" && jsonl.Valid(response):
		b.response.SetField(d.Under, response)
		b.output = b.documents.AppendMerged(b.output, index, &b.response)
	case d.Under == "" && b.response.TryAddMembers(response):
		b.output = b.documents.AppendMerged(b.output, index, &b.response)
	default:
		return stream.Poison(fmt.Errorf("role %s gave no JSON object: %.80q", h.RoleName, response))
	}
	if docbuffer.Exceeds(b.output[start:], h.MaxOutput-1) {
		return mergedTooLargeError(h.Role)
	}
	b.output = append(b.output, '\n')
	return nil
}

// HasIndependentLines reports whether r is a block, whose lines may be sent separately.
func HasIndependentLines(r *stream.Record) bool {
	return !r.IsIndivisible() && r.Parts == nil && bytes.Contains(r.Body, newline)
}
