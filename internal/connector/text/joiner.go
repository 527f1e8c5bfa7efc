package text

import (
	"bytes"
	"cmp"
	"regexp"
	"time"

	"weir/internal/base/jsonl"
	"weir/stream"
)

// This file is pure: it decides which lines make an event.

const (
	// windowRecords is how far after its start an event may end, in units of record-max. The wrapping and the other stream count too.
	windowRecords = 4
	// partialWaitMin is how long a partial line waits for its rest. That is sure to come, but the other stream waits too.
	partialWaitMin = 10 * time.Second
	// eventEnd follows the message of an event.
	eventEnd = `"}`
)

// EventJoiner makes events of the text of a log, in the order of their first lines. It remembers nothing between calls, so one goroutine
// may use it for many logs.
type EventJoiner struct {
	format    string
	pattern   *regexp.Regexp // nil: each line is an event
	continues bool           // The pattern matches the later lines of an event, and not the first.
	wait      time.Duration
	recordMax int

	unquoted, joined, escaped []byte // scratch space
}

// NewEventJoiner returns the Joiner of a valid Config with Events.
func NewEventJoiner(c Config) *EventJoiner {
	e := c.Events
	j := &EventJoiner{format: e.Format, continues: e.Start == "", wait: cmp.Or(e.Wait, waitDefault), recordMax: MaxRecordBytes(c)}
	if pattern := cmp.Or(e.Start, e.Continue); pattern != "" {
		j.pattern = regexp.MustCompile(pattern)
	}
	return j
}

// InputState says what follows a text.
type InputState int

const (
	InputGrowing InputState = iota // More may come.
	InputIdle                      // JoinResult.Wait has passed, so the first event ends with the whole lines that are there.
	InputEnded                     // Nothing follows.
)

// ConsumedAhead has a number of bytes for stdout and for stderr. The lines of a stream in so many first bytes of a text are in earlier events.
// It is zero unless events of the two streams overlap. An offset and its Ahead are all that is needed to resume.
type ConsumedAhead [2]int

// Advance returns the Ahead of the text that begins n bytes later.
func (a ConsumedAhead) Advance(n int) ConsumedAhead {
	return ConsumedAhead{max(a[0]-n, 0), max(a[1]-n, 0)}
}

// EventDefect is what is wrong with an event.
type EventDefect int

const (
	DefectWrongFormat EventDefect = iota + 1 // The line is not in the format, and all of it is the message.
	DefectSplit                              // The event is too long. This is a piece, and the next event of its stream continues it.
	DefectLineTooLong                        // The first line is too long, and gives no event. If Size is 0, the line does not end within the Window.
)

// JoinResult says what Next has made of a text.
type JoinResult struct {
	Size  int           // The text of the next call begins so many bytes later; 0: more text is needed.
	Ahead ConsumedAhead // for that call
	Reach int           // the end of the event's last line so far
	Wait  time.Duration // If more text is needed, the event is Quiet once Reach has stood still so long; 0: it has no line yet.
	Flaw  EventDefect

	attrs int // bytes of its JSON that are attrs of Docker
}

// MaxScanBytes returns how many bytes of a text Next looks at. With so many it needs no more.
func (j *EventJoiner) MaxScanBytes() int {
	return windowRecords * max(j.recordMax, stream.RecordBytesMax)
}

// Next appends the first event of a text as JSON, without a newline. It appends nothing if it needs more text, or only skips a line.
func (j *EventJoiner) Next(dst, text []byte, ahead ConsumedAhead, end InputState) ([]byte, JoinResult) {
	full := len(text) >= j.MaxScanBytes()
	if full {
		text, end = text[:j.MaxScanBytes()], InputIdle
	}
	s := scan{EventJoiner: j, text: text, end: end, other: len(text)}
	first, ok := s.entry()
	skip := JoinResult{Size: s.at, Reach: s.at, Ahead: ahead.Advance(s.at)}
	switch {
	case !ok && full:
		skip.Flaw = DefectLineTooLong
		return dst, skip
	case !ok, first.stream == noStream && jsonl.IsBlank(first.text), first.stream != noStream && ahead[first.stream] > 0:
		return dst, skip
	}
	s.stream = first.stream
	out, e := s.event(dst, first)
	switch {
	case e.Flaw == DefectLineTooLong:
		skip.Flaw = DefectLineTooLong
		return dst, skip
	case e.Wait > 0 && end == InputGrowing:
		return dst, e
	case e.Wait > 0 && full && (s.unfinished || s.own > len(text)/2):
		e.Flaw = DefectSplit
	case first.stream == noStream:
		skip.Flaw = DefectWrongFormat
		return out, skip
	}
	e.Size = min(e.Reach, s.other)
	e.attrs = len(first.attrs)
	ahead[s.stream] = e.Reach
	e.Ahead = ahead.Advance(e.Size)
	return out, e
}

// DefectError describes the flaw of the event at an offset of a file. The error has the exit code 65.
func (j *EventJoiner) DefectError(f EventDefect, file string, offset int64) error {
	switch f {
	case DefectWrongFormat:
		return BadDataErrorf("%s: the line at byte %d is not in the format %s: correct the key format", file, offset, j.format)
	case DefectSplit:
		remedy := "raise record-max"
		if j.pattern != nil {
			remedy = "correct the pattern of multiline, or " + remedy
		}
		return BadDataErrorf("%s: the event at byte %d does not end within %d bytes: %s", file, offset, j.recordMax, remedy)
	}
	return BadDataErrorf("%s: the line at byte %d is longer than %d bytes as JSON: raise record-max", file, offset, j.recordMax)
}

// A scan collects the lines of one event.
type scan struct {
	*EventJoiner
	text   []byte
	end    InputState
	stream int

	at         int  // of the next entry
	other      int  // of the first entry of another stream
	own        int  // bytes of the later entries of this stream
	unfinished bool // The event's last line is partial.
}

// event appends the event that begins with an entry. The result has a Wait if more text could add to it.
func (s *scan) event(dst []byte, next entry) (_ []byte, e JoinResult) {
	limit := len(dst) + s.recordMax - len(eventEnd)
	dst = s.appendStart(dst, next)
	for room := limit - len(dst); ; {
		l := s.line(next, room)
		had := len(dst)
		if e.Reach > 0 {
			if s.pattern.Match(l.text) != s.continues {
				if l.open { // Its rest may match otherwise.
					e.Wait = s.wait
				}
				break
			}
			dst = append(dst, `\n`...)
		}
		dst = jsonl.AppendEscaped(dst, l.text)
		if len(dst) > limit && e.Reach == 0 {
			return dst, JoinResult{Flaw: DefectLineTooLong}
		}
		if len(dst) > limit {
			dst = dst[:had]
			e.Flaw = DefectSplit
			if l.open && s.end == InputGrowing {
				e = JoinResult{Reach: e.Reach, Wait: s.wait}
			}
			break
		}
		e.Reach = l.reach
		s.unfinished = l.open
		more := false
		switch {
		case l.cut:
			e.Flaw = DefectSplit
		case l.open:
			e.Wait = max(s.wait, partialWaitMin)
		case s.pattern != nil && s.stream != noStream:
			if next, more = s.ownEntry(); !more {
				e.Wait = s.wait
			}
		}
		if !more {
			break
		}
	}
	return append(dst, eventEnd...), e
}

// appendStart appends the JSON of an event up to the text of its message.
func (s *scan) appendStart(dst []byte, first entry) []byte {
	if s.format == "" || first.stream == noStream {
		return append(dst, `{"message":"`...)
	}
	dst = jsonl.AppendEscaped(append(dst, `{"time":"`...), first.time)
	dst = append(dst, `","stream":"`...)
	dst = append(dst, streamNames[first.stream]...)
	dst = append(append(dst, '"'), first.attrs...)
	return append(dst, `,"message":"`...)
}

// A logLine is a line as its program has printed it.
type logLine struct {
	text  []byte
	reach int  // the end of its last entry
	open  bool // Its rest is not in the text.
	cut   bool // Its rest has no room.
}

// line joins the entry that was read last with those that continue it, as far as they fit in room bytes of JSON.
func (s *scan) line(e entry, room int) logLine {
	l := logLine{text: e.text, reach: s.at}
	if e.partial {
		s.joined = append(s.joined[:0], e.text...)
		room -= s.escapedBytes(e.text)
		for e.partial {
			var ok bool
			e, ok = s.ownEntry()
			room -= s.escapedBytes(e.text)
			if !ok || room < 0 {
				return logLine{text: s.joined, reach: l.reach, open: !ok, cut: ok}
			}
			s.joined = append(s.joined, e.text...)
			l = logLine{text: s.joined, reach: s.at}
		}
	}
	l.text = bytes.TrimSuffix(l.text, []byte("\r"))
	return l
}

func (j *EventJoiner) escapedBytes(text []byte) int {
	j.escaped = jsonl.AppendEscaped(j.escaped[:0], text)
	return len(j.escaped)
}

// ownEntry returns the next entry of the event's stream.
func (s *scan) ownEntry() (entry, bool) {
	for {
		start := s.at
		e, ok := s.entry()
		if !ok || e.stream == s.stream {
			s.own += s.at - start
			return e, ok
		}
		s.other = min(s.other, start)
	}
}

// entry returns the entry of the next whole line.
func (s *scan) entry() (entry, bool) {
	line, rest, whole := bytes.Cut(s.text[s.at:], newline)
	if !whole && (s.end != InputEnded || len(line) == 0) {
		return entry{}, false
	}
	s.at = len(s.text) - len(rest)
	return s.unwrap(line), true
}
