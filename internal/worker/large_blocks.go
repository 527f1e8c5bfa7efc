package worker

import (
	"bytes"
	"context"

	"weir/internal/worker/proc"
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
		return p.MaxOutput
	}
	return max(p.MaxOutput, 2*len(r.Body))
}

// splitOffRecord splits text after as many complete lines as fit into one record, or after the first if the role splits
// its output. head has no final newline. It is nil if the first line is too long.
func (p *program) splitOffRecord(text []byte) (head, rest []byte) {
	if p.splitsOutput {
		if head, rest, _ = bytes.Cut(text, newline); len(head) < p.MaxOutput {
			return head, rest
		}
	}
	if body := bytes.TrimSuffix(text, newline); len(body) < p.MaxOutput {
		return body, nil
	}
	i := bytes.LastIndexByte(text[:p.MaxOutput], '\n')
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
	if p.splitsOutput && proc.IsDocumentOutput(text, r.Header) {
		return em.Emit(ctx, stream.Out{Body: bytes.TrimSuffix(text, newline), Key: r.Key, Header: r.Header})
	}
	for len(text) > 0 {
		var head []byte
		if head, text = p.splitOffRecord(text); head == nil {
			return p.OutputLimitError()
		}
		if err := em.Emit(ctx, stream.Out{Body: head, Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	return nil
}
