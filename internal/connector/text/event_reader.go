package text

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"time"

	"weir/stream"
)

// minReadTimeout is the shortest timeout for a read from a pipe. It leaves enough time to pick up data that is already
// there.
const minReadTimeout = 20 * time.Millisecond

// An EventReader is the stream.Reader of a tap that reads log events. An event is one or more log lines, such as a
// stack trace, converted to one line of JSON.
//
// An EventJoiner decides which lines form an event. The EventReader buffers the input for it, collects the events into
// records, and ends an event whose next line does not arrive in time. An event never spans two files.
//
// An event may have one of these defects:
//
//   - A line does not match the log format.
//   - The first line is too long (DefectLineTooLong).
//   - The event is so long that it must be split (DefectSplit).
//   - The text of bounded input is not UTF-8 (DefectNotUTF8).
type EventReader struct {
	// The embedded Reader buffers the input. Its unconsumed text is buf[head:], and bytesBefore counts the bytes before it.
	Reader
	joiner         *EventJoiner
	cfg            Config
	mayBlock       bool                   // A read from the source may block.
	lastWarnedFile map[EventDefect]string // for each defect, the file for which it was last logged
	patternStats   multilineStats         // evidence for warnings that the user's multiline pattern is wrong

	// The following fields describe the record under construction.
	body            []byte
	textBytes       int   // input bytes that the record covers
	textLines       int   // input lines that the record covers
	attrsBytes      int   // bytes of body that hold the attributes of a Docker container: its tag and labels
	eventStartLines []int // the first line of each event, counted from 0
	// consumedAhead says which lines after the record are already part of an event. A container's log interleaves stdout
	// and stderr, and an event collects the lines of only one of them. An event can therefore extend past the start of the
	// next one, where the record ends. The value has a byte count for each of the two streams, and a line is skipped if it
	// starts within that many bytes after the record.
	consumedAhead ConsumedAhead

	pending pendingEvent
}

// A pendingEvent is the state of an incomplete event that is waiting for its next line.
type pendingEvent struct {
	endOffset int // where the event's last line so far ends, relative to its first line
	timeout   time.Duration
	// waited is the time spent waiting for the source since the event's last line. Time under backpressure is not
	// counted, because it says nothing about the source.
	waited   time.Duration
	timedOut bool // The event ends with the lines that it has.
}

// ConsumedAheadStore may be implemented by a Source that stores a ConsumedAhead with each offset, so that it can resume
// where stdout and stderr events overlap.
type ConsumedAheadStore interface {
	// StoreConsumedAhead is called before each Consume, with the value that applies after the consumed bytes.
	StoreConsumedAhead(ConsumedAhead)
	// LoadConsumedAhead returns the value for the source's current offset. It can be nonzero at the first call for a
	// file, if an earlier run stopped within that file.
	LoadConsumedAhead() ConsumedAhead
}

// NewEventReader returns a reader of the events in src. rule says how they are grouped into records. bytesBefore is the
// amount of input that precedes src, and ahead says which lines at the start of src are already part of an event.
func NewEventReader(c Config, src Source, rule FramingRule, bytesBefore int64, ahead ConsumedAhead) *EventReader {
	return &EventReader{Reader: *NewReader(c, src, rule, bytesBefore), joiner: NewEventJoiner(c),
		cfg: WithSharedWarnings(c), lastWarnedFile: make(map[EventDefect]string), consumedAhead: ahead}
}

// Next returns the next event, or a block of events. The body and the position are valid until the next call.
func (r *EventReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if r.skippedLine != nil {
		return r.skipLine(ctx, plainLineLen)
	}
	for {
		if r.bytesBefore == 0 {
			if err := r.checkIsText(r.buf[r.head:]); err != nil {
				return r.handleBadFile(ctx, err)
			}
		}
		var err error
		switch complete, defective := r.collectEvents(r.maxLines(ctx)); {
		case complete:
			if out, position, err := r.finishRecord(ctx); err != nil || len(out.Body) > 0 {
				return out, position, err
			}
		case defective.Defect != 0: // The next event has a defect that cannot be tolerated.
			return r.rejectEvent(ctx, defective)
		case r.atEOF:
			r.checkPatternAtEOF() // Warn if the multiline pattern never matched.
			// If the input was corrupt, or bad input was skipped earlier, report that instead of a normal end.
			return r.handleBadFile(ctx, cmp.Or(r.corruptionErr, r.firstSkipErr, io.EOF))
		case r.atFileEnd:
			r.atFileEnd = false
			r.consumedAhead = ConsumedAhead{}
			r.patternStats.sawEventStart = false
			r.patternStats.linesBeforeStart = 0
		default:
			err = r.fillWithTimeout(ctx)
		}
		if err != nil {
			return stream.Out{}, nil, err
		}
	}
}

// collectEvents adds events to the record and reports whether the record is complete. If it is not, either more input
// is needed or bad describes a defect in the next event. maxEvents limits the events in the record; 0 means no limit.
func (r *EventReader) collectEvents(maxEvents int) (complete bool, defective JoinResult) {
	if src, ok := r.src.(ConsumedAheadStore); ok && r.textBytes == 0 && r.head < len(r.buf) {
		r.consumedAhead = src.LoadConsumedAhead()
	}
	target := r.rule.targetBytes(r.bytesBefore)
	if r.blockLimiter != nil {
		target = min(target, r.blockLimiter.targetBytes(r.bytesBefore, 0)) // Smaller blocks spread better over a cluster's workers.
	}
	// Add events until the record reaches the target size. Docker's tag and labels do not count towards it: release 0.4.0
	// did not emit them, and a run that it started must keep its block boundaries when it is resumed.
	//
	// The number of lines and events is limited too. The record's header stores the events' line numbers as a bitmap, with
	// one bit for each line and one for each event, and that must fit in maxLineBitmapBits.
	for max(len(r.body)-r.attrsBytes, r.textBytes) < target && r.textLines+len(r.eventStartLines) < maxLineBitmapBits &&
		(maxEvents == 0 || len(r.eventStartLines) < maxEvents) {
		text := r.buf[r.head+r.textBytes:]
		prefix := r.body
		if len(prefix) > 0 {
			prefix = append(prefix, '\n')
		}
		body, result := r.joiner.Next(prefix, text, r.consumedAhead, r.inputState())
		r.warnOfCRLineEnds(text, result)
		if !r.unbounded && result.Defect == 0 && result.Size > 0 && hasReplacedBytes(text[:result.Reach], body[len(prefix):]) {
			result.Defect = DefectNotUTF8
		}
		switch {
		case r.textBytes > 0 && (result.Defect != 0 || result.Size > 0 && len(body) > r.rule.RecordMax):
			return true, JoinResult{} // This event starts the next record.
		case result.Defect != 0 && !r.tolerateDefect(result.Defect):
			return false, result
		// The joiner has consumed nothing, because the event needs more input. Reach is where its last line so far ends. If that
		// has moved, a line was added, so restart the timeout.
		case result.Size == 0:
			if result.Reach != r.pending.endOffset {
				r.pending = pendingEvent{endOffset: result.Reach, timeout: result.Wait}
			}
			if r.pending.timeout > 0 && r.pending.waited >= r.pending.timeout {
				r.pending.timedOut = true
				continue
			}
			// Send the record as it is if no more input will come, or if its framing, rule.Cut, does not wait for full blocks.
			return r.textBytes > 0 && (r.inputState() == InputEnded || r.rule.Cut == FrameAvailableLines), JoinResult{}
		case len(body) > len(prefix):
			r.checkEvent(text, body[len(prefix):], result) // Warn if the encoding or the multiline pattern seems wrong.
			r.body = body
			r.attrsBytes += result.attrsBytes
			r.eventStartLines = append(r.eventStartLines, r.textLines)
		}
		r.textBytes += result.Size
		r.textLines += bytes.Count(text[:result.Size], newline)
		r.consumedAhead = result.Ahead
		r.pending = pendingEvent{}
	}
	return true, JoinResult{}
}

func (r *EventReader) inputState() InputState {
	switch {
	case r.atEOF, r.atFileEnd:
		return InputEnded
	case r.pending.timedOut:
		return InputIdle
	}
	return InputGrowing
}

// tolerateDefect reports whether the next event is emitted despite a defect, and if so logs a warning once per file.
//
// A line that is too long is never emitted. Unbounded input tolerates the other defects. Bounded input normally fails
// instead, because it can be read again with better settings. The exception is a malformed line after the start of the
// file, such as one torn by a crash, which no setting can fix.
func (r *EventReader) tolerateDefect(defect EventDefect) bool {
	name, offset := r.src.Location()
	if defect == DefectLineTooLong || !r.unbounded && (defect != DefectWrongFormat || offset == 0) {
		return false
	}
	if r.lastWarnedFile[defect] != name {
		r.lastWarnedFile[defect] = name
		if cause := r.joiner.DefectError(defect, name, offset); defect == DefectSplit {
			Logger(r.cfg).Warn("an event was split into several records", "err", cause)
		} else {
			Logger(r.cfg).Warn("a line is passed on as the message of an event", "err", cause)
		}
	}
	return true
}

// rejectEvent handles an event whose defect is not tolerated: it skips the line if the source is unbounded, and fails
// otherwise.
func (r *EventReader) rejectEvent(ctx context.Context, defective JoinResult) (stream.Out, stream.Position, error) {
	name, offset := r.src.Location()
	r.pending = pendingEvent{}
	r.consumedAhead = defective.Ahead
	r.storeConsumedAhead()
	return r.handleBadLine(ctx, r.joiner.DefectError(defective.Defect, name, offset))
}

func (r *EventReader) storeConsumedAhead() {
	if src, ok := r.src.(ConsumedAheadStore); ok {
		src.StoreConsumedAhead(r.consumedAhead)
	}
}

// fillWithTimeout reads more input, but blocks no longer than the pending event may still wait.
func (r *EventReader) fillWithTimeout(ctx context.Context) error {
	files, ok := r.src.(FileSource)
	if mayBlock := r.mayBlock || ok && files.MayBlock(); !mayBlock || r.pending.timeout == 0 {
		return r.fill(ctx)
	}
	startedAt := time.Now()
	readCtx, cancel := context.WithTimeout(ctx, max(r.pending.timeout-r.pending.waited, minReadTimeout))
	defer cancel()
	err := r.fill(readCtx)
	r.pending.waited += time.Since(startedAt)
	if ctx.Err() == nil && isInterrupted(readCtx, err) {
		return nil
	}
	return err
}

// finishRecord consumes the input of the record under construction and returns the record. The body is empty if all of
// its lines were blank or belonged to earlier events.
func (r *EventReader) finishRecord(ctx context.Context) (stream.Out, stream.Position, error) {
	text := r.buf[r.head:][:r.textBytes]
	out := stream.Out{Body: bytes.TrimSuffix(text, newline)}
	if r.origin != nil {
		out.Header = r.origin.newHeader(r.src.Location())
	}
	raw := r.decoder.rawBytesOf(text) // the same text as it was in the file, before decoding
	if r.numberer != nil {
		if err := r.numberer.numberRecord(ctx, r.src, &out, len(raw)); err != nil {
			return stream.Out{}, nil, err
		}
		r.setEventLineNumbers(&out)
	}
	out.Body = r.body
	r.body = r.body[:0]
	r.eventStartLines = r.eventStartLines[:0]
	r.textBytes = 0
	r.textLines = 0
	r.attrsBytes = 0
	r.storeConsumedAhead()
	return out, r.advance(len(text), raw), nil
}

// setEventLineNumbers rewrites the stream.HeaderAt header, which holds the number of the first input line, so that it
// gives the line on which each event starts.
func (r *EventReader) setEventLineNumbers(out *stream.Out) {
	if len(r.eventStartLines) == 0 || r.numberer.nextLine == 0 || out.Header[stream.HeaderAt] == "" {
		return
	}
	// out.Body is still the input text, and nextLine is the number of the line after it.
	first := int(r.numberer.nextLine) - int(stream.Lines(out.Body))
	for i := range r.eventStartLines {
		r.eventStartLines[i] += first
	}
	delete(out.Header, stream.HeaderAt)
	r.setLineNumbers(out, r.eventStartLines)
}
