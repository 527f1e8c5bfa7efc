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

// A Joiner makes events of the text of a log, in the order of their first lines. It remembers nothing between calls, so one goroutine
// may use it for many logs.
type Joiner struct {
	format    string
	pattern   *regexp.Regexp // nil: each line is an event
	continues bool           // The pattern matches the later lines of an event, and not the first.
	wait      time.Duration
	recordMax int

	unquoted, joined, escaped []byte // scratch space
}

// NewJoiner returns the Joiner of a valid Config with Events.
func NewJoiner(c Config) *Joiner {
	e := c.Events
	j := &Joiner{format: e.Format, continues: e.Start == "", wait: cmp.Or(e.Wait, waitDefault), recordMax: RecordMax(c)}
	if pattern := cmp.Or(e.Start, e.Continue); pattern != "" {
		j.pattern = regexp.MustCompile(pattern)
	}
	return j
}

// End says what follows a text.
type End int

const (
	Growing End = iota // More may come.
	Quiet              // Event.Wait has passed, so the first event ends with the whole lines that are there.
	Ended              // Nothing follows.
)

// Ahead has a number of bytes for stdout and for stderr. The lines of a stream in so many first bytes of a text are in earlier events.
// It is zero unless events of the two streams overlap. An offset and its Ahead are all that is needed to resume.
type Ahead [2]int

// After returns the Ahead of the text that begins n bytes later.
func (a Ahead) After(n int) Ahead { return Ahead{max(a[0]-n, 0), max(a[1]-n, 0)} }

// A Flaw is what is wrong with an event.
type Flaw int

const (
	Foreign Flaw = iota + 1 // The line is not in the format, and all of it is the message.
	Split                   // The event is too long. This is a piece, and the next event of its stream continues it.
	TooLong                 // The first line is too long, and gives no event. If Size is 0, the line does not end within the Window.
)

// Event says what Next has made of a text.
type Event struct {
	Size  int           // The text of the next call begins so many bytes later; 0: more text is needed.
	Ahead Ahead         // for that call
	Reach int           // the end of the event's last line so far
	Wait  time.Duration // If more text is needed, the event is Quiet once Reach has stood still so long; 0: it has no line yet.
	Flaw  Flaw

	attrs int // bytes of its JSON that are attrs of Docker
}

// Window returns how many bytes of a text Next looks at. With so many it needs no more.
func (j *Joiner) Window() int { return windowRecords * max(j.recordMax, stream.RecordBytesMax) }

// Next appends the first event of a text as JSON, without a newline. It appends nothing if it needs more text, or only skips a line.
func (j *Joiner) Next(dst, text []byte, ahead Ahead, end End) ([]byte, Event) {
	full := len(text) >= j.Window()
	if full {
		text, end = text[:j.Window()], Quiet
	}
	s := scan{Joiner: j, text: text, end: end, other: len(text)}
	first, ok := s.entry()
	skip := Event{Size: s.at, Reach: s.at, Ahead: ahead.After(s.at)}
	switch {
	case !ok && full:
		skip.Flaw = TooLong
		return dst, skip
	case !ok, first.stream == noStream && jsonl.Blank(first.text), first.stream != noStream && ahead[first.stream] > 0:
		return dst, skip
	}
	s.stream = first.stream
	out, e := s.event(dst, first)
	switch {
	case e.Flaw == TooLong:
		skip.Flaw = TooLong
		return dst, skip
	case e.Wait > 0 && end == Growing:
		return dst, e
	case e.Wait > 0 && full && (s.unfinished || s.own > len(text)/2):
		e.Flaw = Split
	case first.stream == noStream:
		skip.Flaw = Foreign
		return out, skip
	}
	e.Size = min(e.Reach, s.other)
	e.attrs = len(first.attrs)
	ahead[s.stream] = e.Reach
	e.Ahead = ahead.After(e.Size)
	return out, e
}

// Why describes the flaw of the event at an offset of a file. The error has the exit code 65.
func (j *Joiner) Why(f Flaw, file string, offset int64) error {
	switch f {
	case Foreign:
		return BadData("%s: the line at byte %d is not in the format %s: correct the key format", file, offset, j.format)
	case Split:
		remedy := "raise record-max"
		if j.pattern != nil {
			remedy = "correct the pattern of multiline, or " + remedy
		}
		return BadData("%s: the event at byte %d does not end within %d bytes: %s", file, offset, j.recordMax, remedy)
	}
	return BadData("%s: the line at byte %d is longer than %d bytes as JSON: raise record-max", file, offset, j.recordMax)
}

// A scan collects the lines of one event.
type scan struct {
	*Joiner
	text   []byte
	end    End
	stream int

	at         int  // of the next entry
	other      int  // of the first entry of another stream
	own        int  // bytes of the later entries of this stream
	unfinished bool // The event's last line is partial.
}

// event appends the event that begins with an entry. The result has a Wait if more text could add to it.
func (s *scan) event(dst []byte, next entry) (_ []byte, e Event) {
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
			return dst, Event{Flaw: TooLong}
		}
		if len(dst) > limit {
			dst = dst[:had]
			e.Flaw = Split
			if l.open && s.end == Growing {
				e = Event{Reach: e.Reach, Wait: s.wait}
			}
			break
		}
		e.Reach = l.reach
		s.unfinished = l.open
		more := false
		switch {
		case l.cut:
			e.Flaw = Split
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

func (j *Joiner) escapedBytes(text []byte) int {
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
	if !whole && (s.end != Ended || len(line) == 0) {
		return entry{}, false
	}
	s.at = len(s.text) - len(rest)
	return s.unwrap(line), true
}
