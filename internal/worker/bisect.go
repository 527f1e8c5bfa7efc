package worker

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
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/failure/breaker"
	"weir/internal/failure/deadreason"
	"weir/internal/worker/proc"
	"weir/stream"
)

// Limits of a bisection, which finds the bad lines of a block by running the program on ever smaller chunks of it. Finding
// one bad line among n takes 2 log2 n processes, or 20 for a block of a thousand lines.
const (
	// A chunk with at most maxLinearLines lines is run line by line instead of in halves. That takes as many processes
	// if one line is bad, and half as many if every other line is.
	maxLinearLines = 8
	// maxFailedChunks is how many chunks may fail without any success before a bisection gives up. It applies only if no
	// chunk of the previous bisected block succeeded either (program.presumedBroken). A program that rejects everything is
	// thus tried line by line only once. In a role with a breaker and several attempts, the breaker decides instead.
	maxFailedChunks = 32
	// minChunkDeadline is the shortest time without progress that a chunk is allowed, unless the role's deadline is
	// shorter.
	minChunkDeadline = 30 * time.Second
	// maxReasonBytes limits the error text in the header of a line's dead letter, because the headers of a stream.Out
	// share a size limit.
	maxReasonBytes = 1 << 10
	// maxSeparateDeadLetters is how many lines of a block get a dead letter of their own. Further lines share dead
	// letters, because package stream stores only 65,536 for one record.
	maxSeparateDeadLetters = 60_000
)

// errAllChunksFail aborts a bisection in which every chunk fails.
var errAllChunksFail = errors.New("each part of the block fails")

// bisector finds the bad lines of a block on which a program has failed, so that one bad line does not turn its entire
// block into a dead letter.
//
//  1. It runs the program on each half of the block, and recursively on the halves of each chunk that fails.
//  2. It joins the output of the chunks that succeed into one record, or several if that exceeds the record limit.
//  3. It emits each line that fails by itself on port dead.
//
// Handlers that already have a result for each line use a bisector only for steps 2 and 3.
type bisector struct {
	prog   *program
	record *stream.Record
	em     stream.Emitter
	stdout *stdoutBuffer // output of the current chunk
	stderr *proc.StderrLines

	failedChunks  int // excludes exit code 65 (bad data) and excess output, which do not suggest a broken program
	anySucceeded  bool
	pendingOutput []byte       // output of successful chunks that is not yet emitted, newline-terminated
	deadLetters   []stream.Out // their bodies are slices of the record's body
	firstErr      error        // the error of the first dead letter
}

// run bisects the record, which has the given number of lines and has failed with blockErr. As soon as it has no more
// processes to run, it calls releaseSlot, which frees the caller's slot in the semaphore for concurrent processes.
func (b *bisector) run(ctx context.Context, blockErr error, lines int, releaseSlot func()) error {
	if b.prog.calls.NonIdempotent { // The record is one message, and not a block.
		releaseSlot()
		return blockErr
	}
	*b.stderr = proc.StderrLines{Limit: b.stderr.Limit} // discard the block's stderr, which the chunks will print again
	// The record may itself be a chunk of a larger block, so its lines are numbered from stream.FirstLine.
	err := b.splitAndTry(ctx, b.record.Body, stream.FirstLine(ctx), lines, b.prog.Deadline)
	releaseSlot()
	allFailed := err == nil && !b.anySucceeded && b.failedChunks > 0
	if b.anySucceeded || allFailed {
		b.prog.presumedBroken.Store(allFailed)
	}
	if allFailed || errors.Is(err, errAllChunksFail) {
		return b.deadLetterBlock(ctx, blockErr)
	}
	if err != nil {
		return err
	}
	return b.finish(ctx)
}

// deadLetterBlock gives up on the entire block. Normally it returns blockErr, which makes the block one dead letter. A
// block above the size limit of a record (maxOutput) could be neither emitted on port dead nor replayed, so it is split,
// and emitted as several dead letters.
func (b *bisector) deadLetterBlock(ctx context.Context, blockErr error) error {
	blockErr = breaker.Mark(blockErr, breaker.Bad)
	if len(b.record.Body) < b.prog.MaxOutput {
		return blockErr
	}
	b.deadLetters = nil
	for text, line := append(slices.Clip(b.record.Body), '\n'), stream.FirstLine(ctx); len(text) > 0; {
		var head []byte
		if head, text = b.prog.splitOffRecord(text); head == nil {
			return blockErr
		}
		lines := int(stream.Lines(head))
		b.addDeadLetter(head, line, blockErr)
		if lines > 1 {
			b.deadLetters[len(b.deadLetters)-1].Header[stream.HeaderLine] += "-" + strconv.Itoa(line+lines-1)
		}
		line += lines
	}
	if err := b.em.EmitBatch(ctx, b.deadLetters); !errors.Is(err, stream.ErrNoEdge) {
		return err
	}
	return blockErr
}

// finish emits the remaining output, and then the dead letters.
func (b *bisector) finish(ctx context.Context) error {
	err := b.flush(ctx)
	if err == nil && len(b.deadLetters) > 0 {
		err = b.em.EmitBatch(ctx, b.deadLetters)
	}
	if errors.Is(err, stream.ErrNoEdge) { // port dead leads nowhere: it has no edge, and dead letters are not stored
		return breaker.Mark(fmt.Errorf("line %s of the record: %w", b.deadLetters[0].Header[stream.HeaderLine], b.firstErr), breaker.Bad)
	}
	return err
}

// splitAndTry runs the program on both halves of a chunk, or on each of its lines if there are few.
func (b *bisector) splitAndTry(ctx context.Context, chunk []byte, firstLine, lines int, deadline time.Duration) error {
	// normalBlockBytes is the usual maximum size of a block, but some roles take larger ones. The deadline shrinks only once
	// the halves are below that size.
	if len(chunk) <= 2*normalBlockBytes {
		deadline = max(deadline/2, min(minChunkDeadline, deadline)) // half the work gets half the time
	}
	size := lines / 2
	if lines <= maxLinearLines {
		size = 1
	}
	for lines > 0 {
		if lines < 2*size {
			size = lines
		}
		var head []byte
		head, chunk = splitAfterLines(chunk, size)
		if err := b.tryChunk(ctx, head, firstLine, size, deadline); err != nil {
			return err
		}
		firstLine, lines = firstLine+size, lines-size
	}
	return nil
}

// splitAfterLines splits text after its first n lines, and drops the newline between head and rest. rest is nil if that
// newline does not exist.
func splitAfterLines(text []byte, n int) (head, rest []byte) {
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

// tryChunk runs the program on one chunk. If the chunk fails permanently, it is split further, or becomes a dead letter
// if it is a single line.
func (b *bisector) tryChunk(ctx context.Context, chunk []byte, firstLine, lines int, deadline time.Duration) error {
	if err := stream.Pace(ctx, lines); err != nil { // wait for the role's rate limit
		return err
	}
	err := b.prog.runProcess(ctx, b.record, chunk, deadline, b.stdout, b.stderr)
	switch {
	case err == nil:
		b.anySucceeded = true
		b.passLines(ctx, chunk)
		return b.appendLargeOutput(ctx)
	case !b.prog.isPermanentFailure(ctx, err, b.record.Attempt):
		return err
	}
	if stream.ExitCode(err) != proc.ExitDataErr && !errors.Is(err, proc.ErrOutputTooLarge) {
		b.failedChunks++
	}
	_, isGuarded := breaker.GuardOf[stream.Record](ctx)
	if b.failedChunks >= maxFailedChunks && !b.anySucceeded && b.prog.presumedBroken.Load() && (!isGuarded || b.prog.Attempts == 1) {
		return errAllChunksFail
	}
	if lines > 1 {
		return b.splitAndTry(ctx, chunk, firstLine, lines, deadline)
	}
	return b.failLine(ctx, chunk, firstLine, err)
}

// passLines reports to the role's breaker that the program has handled some lines of the block.
func (b *bisector) passLines(ctx context.Context, lines []byte) {
	if guard, _ := breaker.GuardOf[stream.Record](ctx); !jsonl.IsBlank(lines) {
		guard.Succeeded(b.record)
	}
}

// failLine stores a line as a dead letter. It returns an error if the block must wait, because the role's breaker is open.
func (b *bisector) failLine(ctx context.Context, text []byte, line int, lineErr error) error {
	b.addDeadLetter(text, line, lineErr)
	guard, _ := breaker.GuardOf[stream.Record](ctx)
	return guard.LineFailed(b.record, line, text, lineErr)
}

// appendOutput appends the current chunk's output to the pending output. It flushes first if the two would not fit into
// one record.
func (b *bisector) appendOutput(ctx context.Context) error {
	printed := b.stdout.buf
	if len(printed) == 0 {
		return nil
	}
	if len(b.pendingOutput)+len(printed)+1 > b.prog.MaxOutput {
		if err := b.flush(ctx); err != nil {
			return err
		}
	}
	b.pendingOutput = append(b.pendingOutput, printed...)
	if printed[len(printed)-1] != '\n' {
		b.pendingOutput = append(b.pendingOutput, '\n')
	}
	return nil
}

// appendLargeOutput appends the current chunk's output, which may exceed the size of a record, to the pending output. It
// emits only full records, so that their boundaries do not depend on how the block was split.
func (b *bisector) appendLargeOutput(ctx context.Context) error {
	b.pendingOutput = append(b.pendingOutput, b.stdout.buf...)
	if len(b.pendingOutput) > 0 && !bytes.HasSuffix(b.pendingOutput, newline) {
		b.pendingOutput = append(b.pendingOutput, '\n')
	}
	for len(b.pendingOutput) > b.prog.MaxOutput {
		head, rest := b.prog.splitOffRecord(b.pendingOutput)
		if head == nil {
			return b.prog.OutputLimitError()
		}
		if err := b.em.Emit(ctx, stream.Out{Body: head, Key: b.record.Key, Header: b.record.Header}); err != nil {
			return err
		}
		b.pendingOutput = append(b.pendingOutput[:0], rest...)
	}
	return nil
}

// flush emits the pending output.
func (b *bisector) flush(ctx context.Context) error {
	text := b.pendingOutput
	b.pendingOutput = b.pendingOutput[:0] // the buffer can be reused, because Emit copies
	return b.prog.emitLines(ctx, text, b.record, b.em)
}

// addDeadLetter stores a line on which the program fails. finish later emits it on port dead.
func (b *bisector) addDeadLetter(text []byte, line int, lineErr error) {
	if n := len(b.deadLetters); n > maxSeparateDeadLetters && len(b.deadLetters[n-1].Body)+1+len(text) < b.prog.MaxOutput {
		last := &b.deadLetters[n-1]
		if numbers := last.Header[stream.HeaderLine]; !strings.HasSuffix(numbers, ",...") {
			last.Header[stream.HeaderLine] = numbers + ",..."
		}
		last.Body = append(append(last.Body, '\n'), text...)
		return
	}
	b.firstErr = cmp.Or(b.firstErr, lineErr)
	header := make(map[string]string)
	maps.Copy(header, b.record.Header)
	header[stream.HeaderLine], header[stream.HeaderReason] = strconv.Itoa(line), deadreason.Shorten(lineErr.Error(), maxReasonBytes)
	header[stream.HeaderRole], header[stream.HeaderAttempts] = b.prog.role, strconv.Itoa(b.record.Attempt)
	b.deadLetters = append(b.deadLetters, stream.Out{Body: slices.Clip(text), Key: b.record.Key, Header: header, Port: stream.PortDead})
}

// isPermanentFailure reports whether err is definitely the fault of the input, so that no retry will follow. That is
// the case if the program exited with code 65, printed too much, or failed on the record's last attempt.
func (p *program) isPermanentFailure(ctx context.Context, err error, attempt int) bool {
	if err == nil || ctx.Err() != nil {
		return false
	}
	// This is weir's own exit code for the error's class: 65 for a poison record, and 0 for an unclassified failure.
	code := stream.ExitCode(err)
	return code == proc.ExitDataErr || errors.Is(err, proc.ErrOutputTooLarge) || code == 0 && attempt >= p.Attempts
}
