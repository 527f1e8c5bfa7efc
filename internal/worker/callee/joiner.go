package callee

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/internal/failure/deadreason"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/proc"
	"weir/stream"
)

const (
	// MaxReasonBytes limits the error text in the header of a line's dead letter, because the headers of a stream.Out
	// share a size limit.
	MaxReasonBytes = 1 << 10
	// MaxSeparateDeadLetters is how many lines of a block get a dead letter of their own. Further lines share dead
	// letters, because the data path stores only 65,536 for one record.
	MaxSeparateDeadLetters = 60_000
)

// A Joiner builds the outputs of a block from the results of its lines, so that one bad line does not turn its entire block
// into a dead letter. It joins the output of the lines that succeed into one record, or several if that exceeds the record
// limit, and emits each line that fails on port dead.
type Joiner struct {
	role    *Role
	record  *stream.Record // the block
	Emitter stream.Emitter
	Stderr  *proc.StderrLines // receives the stderr lines of AddLine; the caller emits them

	pendingOutput []byte         // output of successful lines that is not yet emitted, newline-terminated
	markers       *docbuffer.Set // of the typed values in pendingOutput
	deadLetters   []stream.Out   // their bodies are slices of the record's body
	firstErr      error          // the error of the first dead letter
}

// NewJoiner returns a Joiner that emits the outputs of the block r to em.
func (p *Role) NewJoiner(r *stream.Record, em stream.Emitter) *Joiner {
	return &Joiner{role: p, record: r, Emitter: em, Stderr: &proc.StderrLines{Limit: p.MaxOutput}}
}

// AddLine adds the result of one line to the output of its block. A line that failed permanently becomes a dead
// letter. If emitSeparately is set, a line may have any number of outputs, which are not joined.
func (j *Joiner) AddLine(ctx context.Context, line *stream.Record, number int, result *Buffer, emitSeparately bool) error {
	if j.role.IsPermanentFailure(ctx, result.Err, line.Attempt) {
		return j.FailLine(ctx, line.Body, number, result.Err)
	}
	for stderrLine := range bytes.Lines(result.Stderr.Text) {
		j.Stderr.Add(bytes.TrimSuffix(stderrLine, newline))
	}
	if emitSeparately || result.Err != nil || len(result.Outs) == 0 && !result.IsOnDisk() {
		return result.EmitTo(ctx, j.Emitter)
	}
	if len(result.Outs) != 1 || needsOwnRecord(&result.Outs[0]) {
		if err := j.flush(ctx); err != nil {
			return err
		}
		return result.EmitTo(ctx, j.Emitter)
	}
	j.markers = j.markers.With(result.Outs[0].Buffers)
	return j.Append(ctx, append(result.Outs[0].Body, '\n'))
}

func needsOwnRecord(o *stream.Out) bool {
	return o.IsDocument() || o.Buffers != nil && !o.Buffers.HasOnlyTypedValues()
}

// PassLines reports to the role's breaker that the program has handled some lines of the block.
func (j *Joiner) PassLines(ctx context.Context, lines []byte) {
	if guard, _ := breaker.GuardOf[stream.Record](ctx); !jsonl.IsBlank(lines) {
		guard.Succeeded(j.record)
	}
}

// FailLine stores a line as a dead letter. It returns an error if the block must wait, because the role's breaker is open.
func (j *Joiner) FailLine(ctx context.Context, text []byte, line int, lineErr error) error {
	j.addDeadLetter(text, line, lineErr)
	guard, _ := breaker.GuardOf[stream.Record](ctx)
	return guard.LineFailed(j.record, line, text, lineErr)
}

// Append appends the output of some lines to the pending output. It flushes first if the two would not fit into
// one record.
func (j *Joiner) Append(ctx context.Context, printed []byte) error {
	if len(printed) == 0 {
		return nil
	}
	if len(j.pendingOutput)+len(printed)+1 > j.role.MaxOutput {
		if err := j.flush(ctx); err != nil {
			return err
		}
	}
	j.pendingOutput = append(j.pendingOutput, printed...)
	if printed[len(printed)-1] != '\n' {
		j.pendingOutput = append(j.pendingOutput, '\n')
	}
	return nil
}

// AppendLarge appends the output of some lines, which may exceed the size of a record, to the pending output. It
// emits only full records, so that their boundaries do not depend on how the block was split.
func (j *Joiner) AppendLarge(ctx context.Context, printed []byte) error {
	j.pendingOutput = append(j.pendingOutput, printed...)
	if len(j.pendingOutput) > 0 && !bytes.HasSuffix(j.pendingOutput, newline) {
		j.pendingOutput = append(j.pendingOutput, '\n')
	}
	for len(j.pendingOutput) > j.role.MaxOutput {
		head, rest := j.role.splitOffRecord(j.pendingOutput)
		if head == nil {
			return j.role.OutputLimitError()
		}
		if err := j.Emitter.Emit(ctx, stream.Out{Body: head, Key: j.record.Key, Header: j.record.Header}); err != nil {
			return err
		}
		j.pendingOutput = append(j.pendingOutput[:0], rest...)
	}
	return nil
}

// flush emits the pending output.
func (j *Joiner) flush(ctx context.Context) error {
	text := j.pendingOutput
	j.pendingOutput = j.pendingOutput[:0] // the buffer can be reused, because Emit copies
	return j.role.EmitLines(ctx, text, j.markers, j.record, j.Emitter)
}

// addDeadLetter stores a line on which the program fails. finish later emits it on port dead.
func (j *Joiner) addDeadLetter(text []byte, line int, lineErr error) {
	if n := len(j.deadLetters); n > MaxSeparateDeadLetters && len(j.deadLetters[n-1].Body)+1+len(text) < j.role.MaxOutput {
		last := &j.deadLetters[n-1]
		if numbers := last.Header[stream.HeaderLine]; !strings.HasSuffix(numbers, ",...") {
			last.Header[stream.HeaderLine] = numbers + ",..."
		}
		last.Body = append(append(last.Body, '\n'), text...)
		return
	}
	j.firstErr = cmp.Or(j.firstErr, lineErr)
	header := make(map[string]string)
	maps.Copy(header, j.record.Header)
	header[stream.HeaderLine], header[stream.HeaderReason] = strconv.Itoa(line), deadreason.Shorten(lineErr.Error(), MaxReasonBytes)
	header[stream.HeaderRole], header[stream.HeaderAttempts] = j.role.RoleName, strconv.Itoa(j.record.Attempt)
	j.deadLetters = append(j.deadLetters, stream.Out{Body: slices.Clip(text), Key: j.record.Key, Header: header, Port: stream.PortDead})
}

// FailBlock gives up on the entire block. Normally it returns blockErr, which makes the block one dead letter. A
// block above the size limit of a record (MaxOutput) could be neither emitted on port dead nor replayed, so it is split,
// and emitted as several dead letters.
func (j *Joiner) FailBlock(ctx context.Context, blockErr error) error {
	blockErr = breaker.Mark(blockErr, breaker.Bad)
	if len(j.record.Body) < j.role.MaxOutput {
		return blockErr
	}
	j.deadLetters = nil
	for text, line := append(slices.Clip(j.record.Body), '\n'), stream.FirstLine(ctx); len(text) > 0; {
		var head []byte
		if head, text = j.role.splitOffRecord(text); head == nil {
			return blockErr
		}
		lines := int(stream.Lines(head))
		j.addDeadLetter(head, line, blockErr)
		if lines > 1 {
			j.deadLetters[len(j.deadLetters)-1].Header[stream.HeaderLine] += "-" + strconv.Itoa(line+lines-1)
		}
		line += lines
	}
	if err := j.Emitter.EmitBatch(ctx, j.deadLetters); !errors.Is(err, stream.ErrNoEdge) {
		return err
	}
	return blockErr
}

// Finish emits the remaining output, and then the dead letters.
func (j *Joiner) Finish(ctx context.Context) error {
	err := j.flush(ctx)
	if err == nil && len(j.deadLetters) > 0 {
		err = j.Emitter.EmitBatch(ctx, j.deadLetters)
	}
	if errors.Is(err, stream.ErrNoEdge) { // port dead leads nowhere: it has no edge, and dead letters are not stored
		return breaker.Mark(fmt.Errorf("line %s of the record: %w", j.deadLetters[0].Header[stream.HeaderLine], j.firstErr), breaker.Bad)
	}
	return err
}

// SplitAfterLines splits text after its first n lines, and drops the newline between head and rest. rest is nil if that
// newline does not exist.
func SplitAfterLines(text []byte, n int) (head, rest []byte) {
	offset := 0
	for range n {
		i := bytes.IndexByte(text[offset:], '\n')
		if i < 0 {
			return text, nil
		}
		offset += i + 1
	}
	return text[:offset-1], text[offset:]
}

// splitOffRecord splits text after as many complete lines as fit into one record, or after the first if the role splits
// its output. head has no final newline. It is nil if the first line is too long.
func (p *Role) splitOffRecord(text []byte) (head, rest []byte) {
	if p.splitsOutput {
		if head, rest, _ = bytes.Cut(text, newline); len(head) < p.MaxOutput {
			return head, rest
		}
	}
	if body := bytes.TrimSuffix(text, newline); len(body) < p.MaxOutput {
		return body, nil
	}
	i := bytes.LastIndexByte(text[:p.MaxOutput], '\n')
	if i >= 0 {
		return text[:i], text[i+1:]
	}
	if head, rest, _ = bytes.Cut(text, newline); docbuffer.Exceeds(head, p.MaxOutput-1) {
		return nil, text
	}
	return head, rest
}

// AllLinesFit reports whether every line of text fits into a record.
func (p *Role) AllLinesFit(text []byte) bool {
	for len(text) > 0 {
		var head []byte
		if head, text = p.splitOffRecord(text); head == nil {
			return false
		}
	}
	return true
}

// EmitLines emits the text that was printed for r, in as few records as possible. buffers may be nil.
func (p *Role) EmitLines(ctx context.Context, text []byte, buffers *docbuffer.Set, r *stream.Record, em stream.Emitter) error {
	if p.splitsOutput && proc.IsDocumentOutput(text, r.Header) {
		return em.Emit(ctx, stream.Out{Body: bytes.TrimSuffix(text, newline), Key: r.Key, Header: r.Header, Buffers: buffers})
	}
	for len(text) > 0 {
		var head []byte
		if head, text = p.splitOffRecord(text); head == nil {
			return p.OutputLimitError()
		}
		if err := em.Emit(ctx, stream.Out{Body: head, Key: r.Key, Header: r.Header, Buffers: buffers}); err != nil {
			return err
		}
	}
	return nil
}
