package proc

import (
	"bytes"
	"context"

	"weir/internal/record/document"
	"weir/stream"
)

// The initial size of a buffer for a program's output, which is the default capacity of a pipe, and the size of the largest
// buffer that is retained for reuse.
const (
	InitialBufferBytes     = 64 << 10
	MaxRetainedBufferBytes = 2 << 20
)

// MaxBufferedResponseBytes limits the memory for the response to one block from a long-running program, which is one
// that handles many records in the same process. It equals the highest value that the setting "record-max", the size
// limit of a record, may have.
const MaxBufferedResponseBytes = 64 << 20

// MaxResponseSize returns how many bytes a long-running program may print in response to r: the record limit for each
// line, up to MaxBufferedResponseBytes.
func (p *Program) MaxResponseSize(r *stream.Record) int {
	if r.IsFile() {
		return p.MaxOutput
	}
	return max(p.MaxOutput, int(min(stream.Lines(r.Body)*uint64(p.MaxOutput), MaxBufferedResponseBytes)))
}

// EmitSplit emits an output as records of complete lines and at most limit bytes. A longer line is passed on as it is,
// for the emitter to reject. Files and documents are never split.
func EmitSplit(ctx context.Context, out stream.Out, limit int, em stream.Emitter) error {
	if len(out.Body) <= limit || out.IsFile() || IsDocumentOutput(out.Body, out.Header) {
		return em.Emit(ctx, out)
	}
	for len(out.Body) > limit {
		end := bytes.LastIndexByte(out.Body[:limit+1], '\n')
		if end < 0 && out.Buffers.HasTypedValues() { // The first line may be that long only because of its types.
			end = bytes.IndexByte(out.Body, '\n')
		}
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

// IsDocumentOutput reports whether the emitter will find an output to be a document.
func IsDocumentOutput(body []byte, header map[string]string) bool {
	return document.IsMarked(body, document.Mark(body, header, ""))
}
