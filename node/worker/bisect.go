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

// Limits of a bisection. A line that fails among n takes 2 log2 n processes, 20 for a block of a
// thousand lines.
const (
	// fewLines is how many lines are run one by one instead of in halves. That takes as many processes where one line
	// is bad, and half as many where every other line is.
	fewLines = 8
	// failsMax is how many parts may fail before the first one passes, if no part of the last block passed: a program
	// that takes nothing is tried line by line only once.
	failsMax = 32
	// partDeadlineMin is the least time without progress that a part is given, unless the role's
	// deadline is shorter.
	partDeadlineMin = 30 * time.Second
	// reasonMax is how many bytes of an error the dead letter of a line has in its header: headers have a limit
	// together (stream.Out).
	reasonMax = 1 << 10
	// lettersApart is how many lines of a block get a letter each. Further ones share letters: stream keeps 65,536 of one record.
	lettersApart = 60_000
)

// errTakesNothing ends a bisection whose parts all fail.
var errTakesNothing = errors.New("each part of the block fails")

// bisection runs a program on halves of a block that it failed on, and on halves of those, down to
// the lines that it fails on. What the parts that pass print is one output again, or several where
// they are too much for one record; the lines that fail go out on port dead.
type bisection struct {
	p    *program
	r    *stream.Record
	em   stream.Emitter
	out  *output // of one part
	said *errLines

	fails  int // of parts, where the program did not exit 65
	passed bool
	text   []byte       // what the parts that passed printed, each with a final newline
	dead   []stream.Out // parts of the record's body
	first  error        // of the first of these
}

// run bisects the record, which failed with why and has so many lines; free is called when there
// are no more processes to run.
func (b *bisection) run(ctx context.Context, why error, lines int, free func()) error {
	*b.said = errLines{max: b.said.max} // all that is said of each line is said again
	err := b.halve(ctx, b.r.Body, stream.FirstLine(ctx), lines, b.p.deadline)
	free()
	nothing := err == nil && !b.passed && b.fails > 0
	if b.passed || nothing {
		b.p.broken.Store(nothing)
	}
	if nothing || errors.Is(err, errTakesNothing) {
		return b.giveUp(ctx, why)
	}
	if err != nil {
		return err
	}
	return b.end(ctx)
}

// giveUp returns why, so that the block becomes one dead letter. A large block becomes several, which a port and a replay can carry.
func (b *bisection) giveUp(ctx context.Context, why error) error {
	if len(b.r.Body) < b.p.outputMax {
		return why
	}
	b.dead = nil
	for text, line := append(slices.Clip(b.r.Body), '\n'), stream.FirstLine(ctx); len(text) > 0; {
		var head []byte
		if head, text = b.p.cutRecord(text); head == nil {
			return why
		}
		lines := int(stream.Lines(head))
		b.deadLine(head, line, why)
		if lines > 1 {
			b.dead[len(b.dead)-1].Header[stream.HeaderLine] += "-" + strconv.Itoa(line+lines-1)
		}
		line += lines
	}
	if err := b.em.EmitBatch(ctx, b.dead); !errors.Is(err, stream.ErrNoEdge) {
		return err
	}
	return why
}

// end emits the rest of the output, and the lines that failed.
func (b *bisection) end(ctx context.Context) error {
	err := b.flush(ctx)
	if err == nil && len(b.dead) > 0 {
		err = b.em.EmitBatch(ctx, b.dead)
	}
	if errors.Is(err, stream.ErrNoEdge) { // nobody keeps letters
		return fmt.Errorf("line %s of it: %w", b.dead[0].Header[stream.HeaderLine], b.first)
	}
	return err
}

// halve tries both halves of a part whose first line has the number line, or each line where there are few.
func (b *bisection) halve(ctx context.Context, part []byte, line, lines int, deadline time.Duration) error {
	if len(part) <= 2*usualBlock { // else each half is as much as a usual block
		deadline = max(deadline/2, min(partDeadlineMin, deadline)) // less to do
	}
	size := lines / 2
	if lines <= fewLines {
		size = 1
	}
	for lines > 0 {
		if lines < 2*size {
			size = lines
		}
		var head []byte
		head, part = cutLines(part, size)
		if err := b.try(ctx, head, line, size, deadline); err != nil {
			return err
		}
		line, lines = line+size, lines-size
	}
	return nil
}

// cutLines parts a text behind its first n lines.
func cutLines(text []byte, n int) (head, rest []byte) {
	at := 0
	for range n {
		i := bytes.IndexByte(text[at:], '\n')
		if i < 0 {
			return text, nil
		}
		at += i + 1
	}
	return text[:at-1], text[at:]
}

func (b *bisection) try(ctx context.Context, part []byte, line, lines int, deadline time.Duration) error {
	if err := stream.Pace(ctx, lines); err != nil {
		return err
	}
	err := b.p.run(ctx, b.r, part, deadline, b.out, b.said)
	switch {
	case err == nil:
		b.passed = true
		return b.fill(ctx)
	case !b.p.final(ctx, err, b.r.Attempt):
		return err
	}
	if stream.ExitCode(err) != exitData && !errors.Is(err, errOutputMax) {
		b.fails++
	}
	if b.fails >= failsMax && !b.passed && b.p.broken.Load() {
		return errTakesNothing
	}
	if lines > 1 {
		return b.halve(ctx, part, line, lines, deadline)
	}
	b.deadLine(part, line, err)
	return nil
}

// keep puts what the last part printed behind what the others did.
func (b *bisection) keep(ctx context.Context) error {
	printed := b.out.buf
	if len(printed) == 0 {
		return nil
	}
	if len(b.text)+len(printed)+1 > b.p.outputMax {
		if err := b.flush(ctx); err != nil {
			return err
		}
	}
	b.text = append(b.text, printed...)
	if printed[len(printed)-1] != '\n' {
		b.text = append(b.text, '\n')
	}
	return nil
}

// fill is keep for a part of any size. It hands on only full records, so these do not depend on where the parts end.
func (b *bisection) fill(ctx context.Context) error {
	b.text = append(b.text, b.out.buf...)
	if len(b.text) > 0 && !bytes.HasSuffix(b.text, newline) {
		b.text = append(b.text, '\n')
	}
	for len(b.text) > b.p.outputMax {
		head, rest := b.p.cutRecord(b.text)
		if head == nil {
			return b.p.tooMuch()
		}
		if err := b.em.Emit(ctx, stream.Out{Body: head, Key: b.r.Key, Header: b.r.Header}); err != nil {
			return err
		}
		b.text = append(b.text[:0], rest...)
	}
	return nil
}

// flush hands on what was printed.
func (b *bisection) flush(ctx context.Context) error {
	text := b.text
	b.text = b.text[:0] // Emit copies
	return b.p.emitLines(ctx, text, b.r, b.em)
}

// deadLine keeps a line that the program fails on, for port dead.
func (b *bisection) deadLine(text []byte, line int, why error) {
	if n := len(b.dead); n > lettersApart && len(b.dead[n-1].Body)+1+len(text) < b.p.outputMax {
		last := &b.dead[n-1]
		if numbers := last.Header[stream.HeaderLine]; !strings.HasSuffix(numbers, ",...") {
			last.Header[stream.HeaderLine] = numbers + ",..."
		}
		last.Body = append(append(last.Body, '\n'), text...)
		return
	}
	b.first = cmp.Or(b.first, why)
	reason := why.Error()
	header := make(map[string]string)
	maps.Copy(header, b.r.Header)
	header[stream.HeaderLine], header[stream.HeaderReason] = strconv.Itoa(line), reason[:min(len(reason), reasonMax)]
	header[stream.HeaderRole], header[stream.HeaderAttempts] = b.p.role, strconv.Itoa(b.r.Attempt)
	b.dead = append(b.dead, stream.Out{Body: slices.Clip(text), Key: b.r.Key, Header: header, Port: stream.PortDead})
}

// final reports whether an error is the fault of the lines for good: the program exited 65, it printed too much, or this
// is the record's last attempt.
func (p *program) final(ctx context.Context, err error, attempt int) bool {
	if err == nil || ctx.Err() != nil {
		return false
	}
	code := stream.ExitCode(err)
	return code == exitData || errors.Is(err, errOutputMax) || code == 0 && attempt >= p.attempts
}
