package text

import (
	"bytes"
	"sync"
	"unicode/utf8"
)

// A tap warns once where its events are not what the log has: bytes are replaced, or the pattern of multiline does not fit.

// WithSharedWarnings returns settings whose readers give each such warning once between them. Otherwise each reader gives it once.
func WithSharedWarnings(c Config) Config {
	if c.warned == nil {
		c.warned = new(sync.Map)
	}
	return c
}

// warnOnce needs a Config of WithSharedWarnings.
func (c Config) warnOnce(message string, args ...any) {
	if _, was := c.warned.LoadOrStore(message, true); !was {
		Logger(c).Warn(message, args...)
	}
}

// So many lines must lack the start of an event before that is reported. Reading that begins within a file may begin within an event.
const (
	startlessFromStart = 2
	startlessResumed   = 10
)

// unjoinedMax is so many events without a second line that the pattern is doubted, even if none of them is indented.
const unjoinedMax = 20

// eventWatch is what an EventReader has seen of the pattern of multiline.
type eventWatch struct {
	// These are about the present file.
	started   bool // A line has begun an event.
	startless int  // lines before that
	resumed   bool // The first of these is not the first of the file.

	events   int  // of all files
	joined   bool // One of them had several lines.
	indented bool // One of them began with a blank, as a line of a stack trace does.
}

// inspect warns of an event that is added to the record. text begins with its first line, and line is its JSON.
func (r *EventReader) inspect(text, line []byte, e JoinResult) {
	if bytes.Contains(line, replacement) && !utf8.Valid(text[:e.Reach]) {
		name, _ := r.src.Location()
		r.cfg.warnOnce("bytes that are not UTF-8 become U+FFFD", "file", name, "remedy", "set encoding on the tap, as in encoding: gbk")
	}
	j, w := r.joiner, &r.watch
	if j.pattern == nil || e.Flaw == DefectWrongFormat || w.started && (w.joined || !j.continues) {
		return
	}
	lines := 1 + bytes.Count(line, []byte(`\n`)) - bytes.Count(line, []byte(`\\n`)) // The latter is a backslash before an n.
	w.events++
	w.joined = w.joined || lines > 1
	w.indented = w.indented || w.started && bytes.IndexAny(j.firstText(text), " \t") == 0
	if !w.started {
		r.inspectStart(text, lines, e)
	} else if r.endless && !w.joined && w.indented { // Such a log has no end at which to judge.
		r.warnOfContinue()
	}
}

// inspectStart warns if the lines of a file run together, since none of them begins an event.
func (r *EventReader) inspectStart(text []byte, lines int, e JoinResult) {
	j, w := r.joiner, &r.watch
	// An event without a Wait has met the first line of the next one, or is too long, which has a message of its own.
	w.started = e.Wait == 0 || e.Flaw != 0 || j.pattern.Match(j.firstText(text)) != j.continues
	name, offset := r.src.Location()
	if w.startless == 0 {
		w.resumed = offset > 0
	}
	w.startless += lines
	switch {
	case w.started, w.startless < startlessFromStart, w.resumed && w.startless < startlessResumed:
	case j.continues:
		r.warnOfPattern("multiline.continue matches every line, so the lines run together", name, text)
	default:
		r.warnOfPattern("multiline.start matches no line, so the lines run together", name, text)
	}
}

func (r *EventReader) warnOfPattern(message, file string, text []byte) {
	const shownBytes = 80
	first := r.joiner.firstText(text)
	r.cfg.warnOnce(message, "file", file, "pattern", r.joiner.pattern.String(), "line", string(first[:min(len(first), shownBytes)]))
}

// inspectEnd is called at the end of the input. A log may have no stack trace for a while, so only a first reading is judged.
func (r *EventReader) inspectEnd() {
	if j, w := r.joiner, r.watch; j.pattern != nil && j.continues && (w.indented || w.events >= unjoinedMax) && !w.joined && !w.resumed {
		r.warnOfContinue()
	}
}

func (r *EventReader) warnOfContinue() {
	name, _ := r.src.Location()
	r.cfg.warnOnce("multiline.continue matches no line, so each line is an event", "file", name, "pattern", r.joiner.pattern.String())
}

// firstText returns the first line of a log without its wrapping.
func (j *EventJoiner) firstText(text []byte) []byte {
	line, _, _ := bytes.Cut(text, newline)
	return bytes.TrimSuffix(j.unwrap(line).text, []byte("\r"))
}
