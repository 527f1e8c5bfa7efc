package text

import (
	"bytes"
	"sync"
	"unicode/utf8"
)

// This file detects two settings that silently distort a log's events, which are groups of lines such as stack traces.
// One is a wrong encoding, which replaces bytes. The other is a multiline pattern that does not fit the log.
//
// An EventReader reads the log, and its EventJoiner groups the lines by one pattern from the pipeline file. A start
// pattern ("multiline.start") matches the first line of each event. A continue pattern ("multiline.continue") matches all
// other lines instead, and the joiner's matchesContinuation is then set. A tap warns about each problem once.

// WithSharedWarnings returns a Config whose readers share one set of logged warnings, so that each warning is logged
// once for all of them. Otherwise each reader logs it once.
func WithSharedWarnings(c Config) Config {
	if c.warned == nil {
		c.warned = new(sync.Map)
	}
	return c
}

// warnOnce logs a warning unless the same message was logged before. c must come from WithSharedWarnings.
func (c Config) warnOnce(message string, args ...any) {
	if _, alreadyWarned := c.warned.LoadOrStore(message, true); !alreadyWarned {
		Logger(c).Warn(message, args...)
	}
}

// These constants say how many lines must pass without the start of an event before the reader warns. The threshold is
// higher after resuming in the middle of a file, because that may be in the middle of an event.
const (
	minLinesWithoutStart         = 2
	minLinesWithoutStartOnResume = 10
)

// minEventsForWarning is how many events a log must have, none with a second line, before the reader warns that the
// continue pattern matches nothing. If an event is indented like a line of a stack trace, the reader warns with fewer.
const minEventsForWarning = 20

// multilineStats is what an EventReader has observed about how well the multiline pattern fits the log.
type multilineStats struct {
	// The first three fields describe the current file.
	sawEventStart    bool
	linesBeforeStart int  // lines seen before the first start of an event
	resumedMidFile   bool // Reading did not begin at the first line of the file.

	events            int // counted over all files
	sawMultilineEvent bool
	sawIndentedEvent  bool // An event began with a space or tab, as the lines of a stack trace do.
}

// hasReplacedBytes reports whether an event has U+FFFD in place of bytes of its text.
func hasReplacedBytes(text, eventJSON []byte) bool {
	return bytes.Contains(eventJSON, replacementChar) && !utf8.Valid(text)
}

// checkEvent updates the statistics for an event that is being added to the record, and warns if needed. text is the input
// from the event's first line on. result is what the joiner found out about the event: Reach is the offset in text at which
// it ends.
func (r *EventReader) checkEvent(text, eventJSON []byte, result JoinResult) {
	if hasReplacedBytes(text[:result.Reach], eventJSON) { // Nothing can read an unbounded log again, so the event is kept.
		name, _ := r.src.Location()
		r.cfg.warnOnce("bytes that are not UTF-8 become U+FFFD", "file", name, "remedy", "set encoding on the tap, as in encoding: gbk")
	}
	j, stats := r.joiner, &r.patternStats
	// Skip the check if there is no pattern, if a line of a container log is not in the runtime's format, or if the pattern
	// has already been seen to work.
	if j.pattern == nil || result.Defect == DefectWrongFormat || stats.sawEventStart && (stats.sawMultilineEvent || !j.matchesContinuation) {
		return
	}
	// Count the escaped newlines. An escaped backslash followed by the letter n is not one.
	lines := 1 + bytes.Count(eventJSON, []byte(`\n`)) - bytes.Count(eventJSON, []byte(`\\n`))
	stats.events++
	stats.sawMultilineEvent = stats.sawMultilineEvent || lines > 1
	stats.sawIndentedEvent = stats.sawIndentedEvent || stats.sawEventStart && bytes.IndexAny(j.firstLineText(text), " \t") == 0
	if !stats.sawEventStart {
		r.checkForEventStart(text, lines, result)
	} else if r.unbounded && !stats.sawMultilineEvent && stats.sawIndentedEvent { // An unbounded log never reaches checkPatternAtEOF.
		r.warnContinueNeverMatches()
	}
}

// checkForEventStart is called for each event of a file until a line has been seen that starts an event according to the
// pattern. It warns if there is no such line, so that the lines run together.
func (r *EventReader) checkForEventStart(text []byte, lines int, result JoinResult) {
	j, stats := r.joiner, &r.patternStats
	// result.Wait is how long the joiner would wait for more lines of this event. It is 0 if the first line of the next event
	// has ended this one, and so a start has been seen. Otherwise the event ran to the end of the available text, and its own
	// first line is tested. The only defect possible here is an event that is too long, which has a message of its own.
	stats.sawEventStart = result.Wait == 0 || result.Defect != 0 || j.pattern.Match(j.firstLineText(text)) != j.matchesContinuation
	name, offset := r.src.Location()
	if stats.linesBeforeStart == 0 {
		stats.resumedMidFile = offset > 0
	}
	stats.linesBeforeStart += lines
	switch {
	case stats.sawEventStart, stats.linesBeforeStart < minLinesWithoutStart, stats.resumedMidFile && stats.linesBeforeStart < minLinesWithoutStartOnResume:
	case j.matchesContinuation:
		r.warnLinesRunTogether("multiline.continue matches every line, so the lines run together", name, text)
	default:
		r.warnLinesRunTogether("multiline.start matches no line, so the lines run together", name, text)
	}
}

func (r *EventReader) warnLinesRunTogether(message, file string, text []byte) {
	const shownBytes = 80
	first := r.joiner.firstLineText(text)
	r.cfg.warnOnce(message, "file", file, "pattern", r.joiner.pattern.String(), "line", string(first[:min(len(first), shownBytes)]))
}

// checkPatternAtEOF warns at the end of the input if the continue pattern never matched. A log may go without a stack
// trace for a while, so a reader that resumed in the middle of a file does not warn.
func (r *EventReader) checkPatternAtEOF() {
	if j, stats := r.joiner, r.patternStats; j.pattern != nil && j.matchesContinuation && (stats.sawIndentedEvent || stats.events >= minEventsForWarning) &&
		!stats.sawMultilineEvent && !stats.resumedMidFile {
		r.warnContinueNeverMatches()
	}
}

func (r *EventReader) warnContinueNeverMatches() {
	name, _ := r.src.Location()
	r.cfg.warnOnce("multiline.continue matches no line, so each line is an event", "file", name, "pattern", r.joiner.pattern.String())
}

// firstLineText returns the first line of text. For a container log, it removes the metadata that the container
// runtime puts around each line.
func (j *EventJoiner) firstLineText(text []byte) []byte {
	line, _, _ := bytes.Cut(text, newline)
	return bytes.TrimSuffix(j.parseEntry(line).text, []byte("\r"))
}
