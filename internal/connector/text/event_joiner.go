package text

import (
	"bytes"
	"cmp"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
	"weir/internal/expr/pattern"
	"weir/stream"
)

// This file decides which log lines form an event. It does no I/O.

const (
	// maxScanFactor limits the input that one event may span, as a multiple of the maximum record size, which the key
	// "record-max" sets. The input is longer than the event, because a container log adds metadata to each line, and
	// interleaves two streams, stdout and stderr.
	maxScanFactor = 4
	// minPartialLineTimeout is the least time that a partial line waits for its remainder. Container runtimes split a long
	// line into several log entries, of which all but the last are marked as partial. The remainder is certain to come, but
	// the wait must be bounded, because no later event of either stream is emitted in the meantime.
	minPartialLineTimeout = 10 * time.Second
	// eventJSONSuffix closes the message string and the JSON object of an event.
	eventJSONSuffix = `"}`
)

// An EventJoiner converts the text of a log into events. An event is one JSON object whose message consists of one or
// more lines, such as a stack trace.
//
// A container log interleaves two streams, stdout and stderr, and an event has the lines of only one. Each call to Next
// does the following:
//
//  1. It parses the first line, and skips it if an earlier event already contains it.
//  2. It collects the following lines of the same stream for as long as they continue the event, according to the
//     regular expression under the tap's key "multiline".
//  3. It tells the caller how far to advance, which is normally to the end of the event. If lines of the other stream
//     lie within the event, the caller advances only to the first of them. It will then pass some of the event's lines
//     again, and a ConsumedAhead records that these must be skipped.
//
// Events are therefore emitted in the order of their first lines. The joiner keeps no state between calls, so one
// goroutine may use it for many logs.
type EventJoiner struct {
	format              string           // "cri" or "docker" for a container log; "" for plain lines
	pattern             *pattern.Pattern // nil if every line is an event
	matchesContinuation bool             // pattern matches continuation lines instead of first lines.
	timeout             time.Duration    // how long an event waits for its next line
	maxRecordBytes      int

	unquoted, joined, escaped []byte // scratch space
}

// NewEventJoiner returns a joiner for the settings in c.Events, which must be valid and not nil. Their fields Start and
// Continue are regular expressions for an event's first line and for its other lines. At most one of the two is set.
func NewEventJoiner(c Config) *EventJoiner {
	e := c.Events
	j := &EventJoiner{format: e.Format, matchesContinuation: e.Start == "", timeout: cmp.Or(e.Wait, defaultEventTimeout), maxRecordBytes: MaxRecordBytes(c)}
	if text := cmp.Or(e.Start, e.Continue); text != "" {
		j.pattern, _ = pattern.Compile(text) // Config.Validate has done the same.
	}
	return j
}

// InputState tells EventJoiner.Next whether more input can follow the text that it is given.
type InputState int

const (
	// InputGrowing means that more input may arrive.
	InputGrowing InputState = iota
	// InputIdle means that no further line has arrived in time (see JoinResult.Wait). Next then stops waiting, and ends the
	// event with the complete lines that it has.
	InputIdle
	// InputEnded means that nothing follows.
	InputEnded
)

// ConsumedAhead tells which lines after the read offset were already emitted. Suppose that an event of stdout has a
// stderr line in its middle. Once the event is emitted, the offset moves only to that stderr line, so the rest of the
// event still lies ahead of it.
//
// There is one byte count for stdout and one for stderr. A line is skipped if it starts within its stream's count of
// bytes after the offset. Both counts are zero unless events overlap. An offset and its ConsumedAhead are all that is
// needed to resume reading.
type ConsumedAhead [2]int

// Advance returns the ConsumedAhead for the offset n bytes later.
func (a ConsumedAhead) Advance(n int) ConsumedAhead {
	return ConsumedAhead{max(a[0]-n, 0), max(a[1]-n, 0)}
}

// An EventDefect describes what is wrong with an event. Zero means that nothing is.
type EventDefect int

const (
	// DefectWrongFormat means that the line does not match the log format. The entire line becomes the message.
	DefectWrongFormat EventDefect = iota + 1
	// DefectSplit means that the event is too long. The result holds a part of it, and the next event of the same
	// stream continues it.
	DefectSplit
	// DefectLineTooLong means that the first line is too long and yields no event. If JoinResult.Size is 0, the line
	// does not end within MaxScanBytes.
	DefectLineTooLong
	// DefectNotUTF8 means that the event has bytes which JSON cannot hold. The result has U+FFFD in their place.
	DefectNotUTF8
)

// A JoinResult describes what one call to EventJoiner.Next did.
type JoinResult struct {
	// Size is how many bytes the caller must advance before the next call. It is 0 if more input is needed.
	Size int
	// Ahead is the ConsumedAhead to pass to the next call.
	Ahead ConsumedAhead
	// Reach is the end offset, in the text, of the last line that the event has so far. It exceeds Size if lines of the
	// other stream lie within the event.
	Reach int
	// Wait is a timeout that applies when more input is needed. Once Reach has not moved for this long, the caller
	// should pass InputIdle. Wait is 0 if the event has no line yet.
	Wait time.Duration
	// Defect is 0 if the event has none.
	Defect EventDefect

	attrsBytes int // bytes of the event's JSON that hold the Docker container's tag and labels ("attrs")
}

// MaxScanBytes returns how many bytes of its text Next examines at most. If the text is at least that long, Next never
// asks for more input.
func (j *EventJoiner) MaxScanBytes() int {
	return maxScanFactor * max(j.maxRecordBytes, stream.RecordBytesMax)
}

// Next appends the first event in text to dst as JSON, without a newline. It appends nothing if it needs more input, or
// if it only skips a line.
func (j *EventJoiner) Next(dst, text []byte, ahead ConsumedAhead, state InputState) ([]byte, JoinResult) {
	atScanLimit := len(text) >= j.MaxScanBytes()
	if atScanLimit {
		text, state = text[:j.MaxScanBytes()], InputIdle
	}
	s := eventScanner{EventJoiner: j, text: text, state: state, firstOtherOffset: len(text)}
	first, ok := s.nextEntry()
	skipResult := JoinResult{Size: s.offset, Reach: s.offset, Ahead: ahead.Advance(s.offset)}
	switch {
	case !ok && atScanLimit:
		skipResult.Defect = DefectLineTooLong
		return dst, skipResult
	// Emit nothing if the line is incomplete, is blank, or is already part of an earlier event. noStream marks a line that
	// does not match the log format.
	case !ok, first.stream == noStream && jsonl.IsBlank(first.text), first.stream != noStream && ahead[first.stream] > 0:
		return dst, skipResult
	}
	s.stream = first.stream
	out, result := s.appendEvent(dst, first)
	switch {
	case result.Defect == DefectLineTooLong:
		skipResult.Defect = DefectLineTooLong
		return dst, skipResult
	case result.Wait > 0 && state == InputGrowing:
		return dst, result
	// The event has not ended at the scan limit. It is certainly unfinished if its last line is partial, and probably too long
	// if its own stream makes up most of the scanned text. Otherwise its stream has mostly been silent, and the event counts
	// as complete.
	case result.Wait > 0 && atScanLimit && (s.lastLinePartial || s.ownStreamBytes > len(text)/2):
		result.Defect = DefectSplit
	case first.stream == noStream:
		skipResult.Defect = DefectWrongFormat
		return out, skipResult
	}
	result.Size = min(result.Reach, s.firstOtherOffset)
	result.attrsBytes = len(first.attrs)
	ahead[s.stream] = result.Reach
	result.Ahead = ahead.Advance(result.Size)
	return out, result
}

// DefectError returns an error that describes the defect of the event at an offset of a file. If the error ends the run,
// weir exits with code 65 (EX_DATAERR).
func (j *EventJoiner) DefectError(f EventDefect, file string, offset int64) error {
	switch f {
	case DefectWrongFormat:
		return BadDataErrorf("%s: the line at byte %d is not in the format %s: correct the format setting", file, offset, j.format)
	case DefectNotUTF8:
		return BadDataErrorf("%s: the event at byte %d is not UTF-8: %s", file, offset, jsonl.EncodingRemedy)
	case DefectSplit:
		remedy := "raise record-max"
		if j.pattern != nil {
			remedy = "correct the pattern of multiline, or " + remedy
		}
		return BadDataErrorf("%s: the event at byte %d does not end within %d bytes: %s", file, offset, j.maxRecordBytes, remedy)
	}
	return BadDataErrorf("%s: the line at byte %d is longer than %d bytes as JSON: raise record-max", file, offset, j.maxRecordBytes)
}

// An eventScanner collects the lines of one event during a call to Next. An entry is one line of the log file, which
// holds a line that the program printed, or a part of one.
type eventScanner struct {
	*EventJoiner
	text   []byte
	state  InputState
	stream int // the stream to which the event belongs

	offset           int  // where the next entry starts in text
	firstOtherOffset int  // where the first entry of another stream starts
	ownStreamBytes   int  // total size of this stream's entries after the first
	lastLinePartial  bool // The event so far ends with a partial line.
}

// appendEvent appends the event that begins with the given entry. The result has a nonzero Wait if more input could
// extend the event.
func (s *eventScanner) appendEvent(dst []byte, entry logEntry) (_ []byte, result JoinResult) {
	limit := len(dst) + s.maxRecordBytes - len(eventJSONSuffix)
	dst = s.appendJSONPrefix(dst, entry)
	for capacity := limit - len(dst); ; {
		l := s.joinPartialEntries(entry, capacity)
		prevLen := len(dst)
		if result.Reach > 0 { // The line is not the event's first.
			if s.pattern.Match(l.text) != s.matchesContinuation {
				if l.incomplete { // The complete line may match differently.
					result.Wait = s.timeout
				}
				break
			}
			dst = append(dst, `\n`...)
		}
		dst = rawjson.Sanitized.AppendEscaped(dst, l.text)
		if len(dst) > limit && result.Reach == 0 {
			return dst, JoinResult{Defect: DefectLineTooLong}
		}
		if len(dst) > limit {
			dst = dst[:prevLen]
			result.Defect = DefectSplit
			if l.incomplete && s.state == InputGrowing {
				result = JoinResult{Reach: result.Reach, Wait: s.timeout}
			}
			break
		}
		result.Reach = l.endOffset
		s.lastLinePartial = l.incomplete
		more := false
		switch {
		case l.truncated:
			result.Defect = DefectSplit
		case l.incomplete:
			result.Wait = max(s.timeout, minPartialLineTimeout)
		case s.pattern != nil && s.stream != noStream:
			if entry, more = s.nextOwnEntry(); !more {
				result.Wait = s.timeout
			}
		}
		if !more {
			break
		}
	}
	return append(dst, eventJSONSuffix...), result
}

// appendJSONPrefix appends the JSON of an event up to and including the opening quote of its message.
func (s *eventScanner) appendJSONPrefix(dst []byte, first logEntry) []byte {
	if s.format == "" || first.stream == noStream {
		return append(dst, `{"message":"`...)
	}
	dst = rawjson.Sanitized.AppendEscaped(append(dst, `{"time":"`...), first.time)
	dst = append(dst, `","stream":"`...)
	dst = append(dst, streamNames[first.stream]...)
	dst = append(append(dst, '"'), first.attrs...)
	return append(dst, `,"message":"`...)
}

// A logLine is a line as the program printed it, reassembled from one or more log entries.
type logLine struct {
	text       []byte
	endOffset  int  // where its last entry ends in the scanned text
	incomplete bool // The remainder of the line has not been read yet.
	truncated  bool // The remainder of the line does not fit in the record.
}

// joinPartialEntries joins e, the entry that was read last, with the entries that continue it, for as long as their
// escaped text fits in capacity bytes.
func (s *eventScanner) joinPartialEntries(e logEntry, capacity int) logLine {
	l := logLine{text: e.text, endOffset: s.offset}
	if e.partial {
		s.joined = append(s.joined[:0], e.text...)
		capacity -= s.escapedLen(e.text)
		for e.partial {
			var ok bool
			e, ok = s.nextOwnEntry()
			capacity -= s.escapedLen(e.text)
			if !ok || capacity < 0 {
				return logLine{text: s.joined, endOffset: l.endOffset, incomplete: !ok, truncated: ok}
			}
			s.joined = append(s.joined, e.text...)
			l = logLine{text: s.joined, endOffset: s.offset}
		}
	}
	l.text = bytes.TrimSuffix(l.text, []byte("\r"))
	return l
}

// escapedLen returns the length of text once it is escaped for a JSON string.
func (j *EventJoiner) escapedLen(text []byte) int {
	j.escaped = rawjson.Sanitized.AppendEscaped(j.escaped[:0], text)
	return len(j.escaped)
}

// nextOwnEntry returns the next entry of the event's stream, skipping the entries of other streams.
func (s *eventScanner) nextOwnEntry() (logEntry, bool) {
	for {
		start := s.offset
		e, ok := s.nextEntry()
		if !ok || e.stream == s.stream {
			s.ownStreamBytes += s.offset - start
			return e, ok
		}
		s.firstOtherOffset = min(s.firstOtherOffset, start)
	}
}

// nextEntry parses the next complete line. It returns false if there is none.
func (s *eventScanner) nextEntry() (logEntry, bool) {
	line, rest, complete := bytes.Cut(s.text[s.offset:], newline)
	if !complete && (s.state != InputEnded || len(line) == 0) {
		return logEntry{}, false
	}
	s.offset = len(s.text) - len(rest)
	return s.parseEntry(line), true
}
