package worker

import (
	"bytes"
	"context"

	"weir/internal/record/document"
	"weir/stream"
)

// A role may accept large blocks, which exceed the usual size limit of a record, so that its program is started less
// often. This file has the output limits for such blocks, and splits their output into records of the normal size.
//
// The methods use two limits of the type program, which describes the command that a role runs. maxOutput is the size
// limit of one record plus its final newline. maxBlockBytes is the size limit of a large block, or 0 if the role does
// not accept large blocks.

// normalBlockBytes is the size of the largest block that a tap produces for roles that do not take large blocks.
const normalBlockBytes = 512 << 10

// BlockMax returns the size in bytes of the largest block that the program accepts, if blocks may exceed the record
// limit. Otherwise it returns 0.
func (p *program) BlockMax() int { return p.maxBlockBytes }

// maxPrintedBytes returns how much a process that was started for r, or for a chunk of r, may print before it is
// killed. Normally that is one record. The default record limit, 1 MiB, is twice the size of a normal block, so the
// output for a large block may also be twice the block's size.
func (p *program) maxPrintedBytes(r *stream.Record) int {
	if p.maxBlockBytes == 0 || r.IsFile() || len(r.Body) <= normalBlockBytes {
		return p.maxOutput
	}
	return max(p.maxOutput, 2*len(r.Body))
}

// maxBufferedResponseBytes limits the memory for the response to one block from a long-running program, which is one
// that handles many records in the same process. It equals the highest value that the setting "record-max", the size
// limit of a record, may have.
const maxBufferedResponseBytes = 64 << 20

// maxResponseSize returns how many bytes a long-running program may print in response to r: the record limit for each
// line, up to maxBufferedResponseBytes.
func (p *program) maxResponseSize(r *stream.Record) int {
	if r.IsFile() {
		return p.maxOutput
	}
	return max(p.maxOutput, int(min(stream.Lines(r.Body)*uint64(p.maxOutput), maxBufferedResponseBytes)))
}

// emitSplit emits an output as records of complete lines and at most limit bytes. A longer line is passed on as it is,
// for the emitter to reject. Files and documents are never split.
func emitSplit(ctx context.Context, out stream.Out, limit int, em stream.Emitter) error {
	if len(out.Body) <= limit || out.IsFile() || isDocumentOutput(out.Body, out.Header) {
		return em.Emit(ctx, out)
	}
	for len(out.Body) > limit {
		end := bytes.LastIndexByte(out.Body[:limit+1], '\n')
		if end < 0 {
			break
		}
		head := out
		head.Body = out.Body[:end]
		if err := em.Emit(ctx, head); err != nil {
			return err
		}
		out.Body = out.Body[end+1:]
	}
	return em.Emit(ctx, out)
}

// isDocumentOutput reports whether the emitter will find an output to be a document.
func isDocumentOutput(body []byte, header map[string]string) bool {
	return document.IsMarked(body, document.Mark(body, header, ""))
}

// splitOffRecord splits text after as many complete lines as fit into one record, or after the first if the role splits
// its output. head has no final newline. It is nil if the first line is too long.
func (p *program) splitOffRecord(text []byte) (head, rest []byte) {
	if p.splitsOutput {
		if head, rest, _ = bytes.Cut(text, newline); len(head) < p.maxOutput {
			return head, rest
		}
	}
	if body := bytes.TrimSuffix(text, newline); len(body) < p.maxOutput {
		return body, nil
	}
	i := bytes.LastIndexByte(text[:p.maxOutput], '\n')
	if i < 0 {
		return nil, text
	}
	return text[:i], text[i+1:]
}

// allLinesFit reports whether every line of text fits into a record.
func (p *program) allLinesFit(text []byte) bool {
	for len(text) > 0 {
		var head []byte
		if head, text = p.splitOffRecord(text); head == nil {
			return false
		}
	}
	return true
}

// emitLines emits the text that was printed for r, in as few records as possible.
func (p *program) emitLines(ctx context.Context, text []byte, r *stream.Record, em stream.Emitter) error {
	if p.splitsOutput && isDocumentOutput(text, r.Header) {
		return em.Emit(ctx, stream.Out{Body: bytes.TrimSuffix(text, newline), Key: r.Key, Header: r.Header})
	}
	for len(text) > 0 {
		var head []byte
		if head, text = p.splitOffRecord(text); head == nil {
			return p.outputLimitError()
		}
		if err := em.Emit(ctx, stream.Out{Body: head, Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	return nil
}
