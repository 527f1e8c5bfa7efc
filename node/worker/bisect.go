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

	"weir/stream"
)

// Limits of a bisection. Finding one bad line among n takes 2 log2 n processes, or 20 for a block of a thousand lines.
const (
	// A part with at most maxLinearLines lines is run line by line instead of in halves. That takes as many processes
	// if one line is bad, and half as many if every other line is.
	maxLinearLines = 8
	// maxFailedParts is how many parts may fail before the first one succeeds, if no part of the previous bisected
	// block succeeded. A program that rejects everything is thus tried line by line only once.
	maxFailedParts = 32
	// minPartDeadline is the shortest time without progress that a part is allowed, unless the role's deadline is
	// shorter.
	minPartDeadline = 30 * time.Second
	// maxReasonBytes limits the error text in the header of a line's dead letter, because the headers of a stream.Out
	// share a size limit.
	maxReasonBytes = 1 << 10
	// maxSeparateDeadLetters is how many lines of a block get a dead letter of their own. Further lines share dead
	// letters, because package stream stores only 65,536 for one record.
	maxSeparateDeadLetters = 60_000
)

// errAllPartsFail aborts a bisection in which every part fails.
var errAllPartsFail = errors.New("each part of the block fails")

// bisector finds the bad lines of a block on which a program has failed, so that one bad line does not turn its entire
// block into a dead letter.
//
//  1. It runs the program on each half of the block, and recursively on the halves of each part that fails.
//  2. It joins the output of the parts that succeed into one record, or several if that exceeds the record limit.
//  3. It emits each line that fails by itself on port dead.
//
// Handlers that already have a result for each line use a bisector only for steps 2 and 3.
type bisector struct {
	prog   *program
	record *stream.Record
	em     stream.Emitter
	stdout *stdoutBuffer // output of the current part
	stderr *stderrLines

	failedParts int // failed parts, not counting exit code 65 and excess output
	anyPassed   bool
	pending     []byte       // output of successful parts that is not yet emitted, newline-terminated
	deadLetters []stream.Out // their bodies are slices of the record's body
	firstErr    error        // the error of the first dead letter
}

// run bisects the record, which has the given number of lines and has failed with blockErr. It calls releaseSlot as
// soon as it has no more processes to run.
func (b *bisector) run(ctx context.Context, blockErr error, lines int, releaseSlot func()) error {
	*b.stderr = stderrLines{limit: b.stderr.limit} // discard the block's stderr, which the parts will print again
	err := b.splitAndTry(ctx, b.record.Body, stream.FirstLine(ctx), lines, b.prog.deadline)
	releaseSlot()
	allFailed := err == nil && !b.anyPassed && b.failedParts > 0
	if b.anyPassed || allFailed {
		b.prog.presumedBroken.Store(allFailed)
	}
	if allFailed || errors.Is(err, errAllPartsFail) {
		return b.deadLetterBlock(ctx, blockErr)
	}
	if err != nil {
		return err
	}
	return b.finish(ctx)
}

// deadLetterBlock abandons the entire block. Normally it returns blockErr, which makes the block one dead letter. A
// block above the record limit is emitted as several dead letters, so that a port and a replay can carry them.
func (b *bisector) deadLetterBlock(ctx context.Context, blockErr error) error {
	if len(b.record.Body) < b.prog.maxOutput {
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
	if errors.Is(err, stream.ErrNoEdge) { // no dead letters are being stored
		return fmt.Errorf("line %s of it: %w", b.deadLetters[0].Header[stream.HeaderLine], b.firstErr)
	}
	return err
}

// splitAndTry runs the program on both halves of a part, or on each of its lines if there are few. line is the number
// of the part's first line.
func (b *bisector) splitAndTry(ctx context.Context, part []byte, line, lines int, deadline time.Duration) error {
	if len(part) <= 2*normalBlockBytes { // otherwise each half is still as large as a normal block
		deadline = max(deadline/2, min(minPartDeadline, deadline)) // half the work gets half the time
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
		head, part = splitAfterLines(part, size)
		if err := b.tryPart(ctx, head, line, size, deadline); err != nil {
			return err
		}
		line, lines = line+size, lines-size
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

// tryPart runs the program on one part. If the part fails permanently, it is split further, or becomes a dead letter if
// it is a single line.
func (b *bisector) tryPart(ctx context.Context, part []byte, line, lines int, deadline time.Duration) error {
	if err := stream.Pace(ctx, lines); err != nil {
		return err
	}
	err := b.prog.runProcess(ctx, b.record, part, deadline, b.stdout, b.stderr)
	switch {
	case err == nil:
		b.anyPassed = true
		return b.appendLargeOutput(ctx)
	case !b.prog.isPermanentFailure(ctx, err, b.record.Attempt):
		return err
	}
	if stream.ExitCode(err) != exitDataErr && !errors.Is(err, errOutputTooLarge) {
		b.failedParts++
	}
	if b.failedParts >= maxFailedParts && !b.anyPassed && b.prog.presumedBroken.Load() {
		return errAllPartsFail
	}
	if lines > 1 {
		return b.splitAndTry(ctx, part, line, lines, deadline)
	}
	b.addDeadLetter(part, line, err)
	return nil
}

// appendOutput appends the current part's output to the pending output. It flushes first if the two would not fit into
// one record.
func (b *bisector) appendOutput(ctx context.Context) error {
	printed := b.stdout.buf
	if len(printed) == 0 {
		return nil
	}
	if len(b.pending)+len(printed)+1 > b.prog.maxOutput {
		if err := b.flush(ctx); err != nil {
			return err
		}
	}
	b.pending = append(b.pending, printed...)
	if printed[len(printed)-1] != '\n' {
		b.pending = append(b.pending, '\n')
	}
	return nil
}

// appendLargeOutput is like appendOutput, but accepts output of any size. It emits only full records, so that their
// boundaries do not depend on how the block was split.
func (b *bisector) appendLargeOutput(ctx context.Context) error {
	b.pending = append(b.pending, b.stdout.buf...)
	if len(b.pending) > 0 && !bytes.HasSuffix(b.pending, newline) {
		b.pending = append(b.pending, '\n')
	}
	for len(b.pending) > b.prog.maxOutput {
		head, rest := b.prog.splitOffRecord(b.pending)
		if head == nil {
			return b.prog.outputLimitError()
		}
		if err := b.em.Emit(ctx, stream.Out{Body: head, Key: b.record.Key, Header: b.record.Header}); err != nil {
			return err
		}
		b.pending = append(b.pending[:0], rest...)
	}
	return nil
}

// flush emits the pending output.
func (b *bisector) flush(ctx context.Context) error {
	text := b.pending
	b.pending = b.pending[:0] // the buffer can be reused, because Emit copies
	return b.prog.emitLines(ctx, text, b.record, b.em)
}

// addDeadLetter stores a line on which the program fails. finish later emits it on port dead.
func (b *bisector) addDeadLetter(text []byte, line int, lineErr error) {
	if n := len(b.deadLetters); n > maxSeparateDeadLetters && len(b.deadLetters[n-1].Body)+1+len(text) < b.prog.maxOutput {
		last := &b.deadLetters[n-1]
		if numbers := last.Header[stream.HeaderLine]; !strings.HasSuffix(numbers, ",...") {
			last.Header[stream.HeaderLine] = numbers + ",..."
		}
		last.Body = append(append(last.Body, '\n'), text...)
		return
	}
	b.firstErr = cmp.Or(b.firstErr, lineErr)
	reason := lineErr.Error()
	header := make(map[string]string)
	maps.Copy(header, b.record.Header)
	header[stream.HeaderLine], header[stream.HeaderReason] = strconv.Itoa(line), reason[:min(len(reason), maxReasonBytes)]
	header[stream.HeaderRole], header[stream.HeaderAttempts] = b.prog.role, strconv.Itoa(b.record.Attempt)
	b.deadLetters = append(b.deadLetters, stream.Out{Body: slices.Clip(text), Key: b.record.Key, Header: header, Port: stream.PortDead})
}

// isPermanentFailure reports whether err is definitely the fault of the input, so that no retry will follow. That is
// the case if the program exited with code 65, printed too much, or failed on the record's last attempt.
func (p *program) isPermanentFailure(ctx context.Context, err error, attempt int) bool {
	if err == nil || ctx.Err() != nil {
		return false
	}
	code := stream.ExitCode(err)
	return code == exitDataErr || errors.Is(err, errOutputTooLarge) || code == 0 && attempt >= p.attempts
}
