package worker

import (
	"bytes"
	"context"

	"weir/stream"
)

// A block may be larger than a record of any other kind, so that a program starts less often: see Config.BlockMax. What the program
// makes of it goes on in records of the usual size.

// usualBlock is the size of the largest block that a tap cuts for other roles, in bytes.
const usualBlock = 512 << 10

// BlockMax is the most bytes of a block that the program takes, where that may be above the limit of records; else 0.
func (p *program) BlockMax() int { return p.blockMax }

// printMax is how many bytes the program may print for a record, or a part of it, before it is killed. For a large block that is twice
// its size, as for a usual one.
func (p *program) printMax(r *stream.Record) int {
	if p.blockMax == 0 || r.IsFile() || len(r.Body) <= usualBlock {
		return p.outputMax
	}
	return max(p.outputMax, 2*len(r.Body))
}

// answerBytesMax is how much of the answer to a block is kept in memory for a program that stays. It is the highest record-max.
const answerBytesMax = 64 << 20

// answerMax is how many bytes a program that stays may answer for a record: as much as a record holds, for each line.
func (p *program) answerMax(r *stream.Record) int {
	if r.IsFile() {
		return p.outputMax
	}
	return max(p.outputMax, int(min(stream.Lines(r.Body)*uint64(p.outputMax), answerBytesMax)))
}

// emitCut hands on an output in records of whole lines and at most limit bytes. The emitter refuses a longer line.
func emitCut(ctx context.Context, out stream.Out, limit int, em stream.Emitter) error {
	for len(out.Body) > limit && !out.IsFile() {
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

// cutRecord parts a text behind as many whole lines as a record may hold. head has no final newline. It is nil if the first line is too long.
func (p *program) cutRecord(text []byte) (head, rest []byte) {
	if body := bytes.TrimSuffix(text, newline); len(body) < p.outputMax {
		return body, nil
	}
	i := bytes.LastIndexByte(text[:p.outputMax], '\n')
	if i < 0 {
		return nil, text
	}
	return text[:i], text[i+1:]
}

// fits reports whether each line of a text fits into a record.
func (p *program) fits(text []byte) bool {
	for len(text) > 0 {
		var head []byte
		if head, text = p.cutRecord(text); head == nil {
			return false
		}
	}
	return true
}

// emitLines hands on what was printed for a record, in as few records as hold it.
func (p *program) emitLines(ctx context.Context, text []byte, r *stream.Record, em stream.Emitter) error {
	for len(text) > 0 {
		var head []byte
		if head, text = p.cutRecord(text); head == nil {
			return p.tooMuch()
		}
		if err := em.Emit(ctx, stream.Out{Body: head, Key: r.Key, Header: r.Header}); err != nil {
			return err
		}
	}
	return nil
}
