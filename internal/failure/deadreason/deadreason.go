// Package deadreason shortens the reason of a dead letter, and finds the cause in it. Both are only for display. The
// package parses text, because stored dead letters and those of other releases have nothing else.
package deadreason

import (
	"cmp"
	"regexp"
	"strings"
)

const ellipsis = "…"

// Shorten returns at most limit bytes of a reason. It keeps the start, which says what has failed, and more of the end,
// where a traceback has its cause. An exception first loses what follows the first line of its message. limit must be at
// least 16.
func Shorten(reason string, limit int) string {
	if len(reason) <= limit {
		return reason
	}
	if message := cmp.Or(pythonMessage(reason), nodeMessage(strings.TrimSpace(reason))); message != "" {
		if reason = reason[:strings.LastIndex(reason, message)+len(message)]; len(reason) <= limit {
			return reason
		}
	}
	head := limit / 4
	tail := limit - head - len(ellipsis)
	return strings.ToValidUTF8(reason[:head], "") + ellipsis + strings.ToValidUTF8(reason[len(reason)-tail:], "")
}

var (
	// locationPattern matches the prefix that names the failed line.
	locationPattern = regexp.MustCompile(`^((?:line|row|rows \d+ to) \d+ of .*?|the line (?:which begins )?"(?:[^"\\]|\\.)*"): `)
	// sourcePatterns match the text that weir puts before a foreign message. Group 1 is that text, and group 2 the message.
	sourcePatterns = []*regexp.Regexp{
		regexp.MustCompile(`(?s)^([^\n]*?: (?:exit \d+|killed by \w+)[^:\n]*): (.*)`), // a program's stderr
		regexp.MustCompile(`(?s)^(\w+ https?://\S+: \d{3}\b[^:\n]*): (.*)`),           // the body of an HTTP response
		regexp.MustCompile(`(?s)^([^\n]*?): (.* \(SQLSTATE \w+\))$`),                  // an error of Postgres
	}
)

// Parts are the parts of a reason. Source and Location may be empty.
type Parts struct {
	Cause    string // the message of a traceback or of a service, or else the last line
	Source   string // what has reported the cause, as in "python3: exit 1"
	Location string // the failed line, as in "line 7 of in.csv"
}

// Split returns the parts of a dead letter's reason.
func Split(reason string) (p Parts) {
	if match := locationPattern.FindStringSubmatch(reason); match != nil {
		p.Location, reason = match[1], reason[len(match[0]):]
	}
	for _, pattern := range sourcePatterns {
		if match := pattern.FindStringSubmatch(reason); match != nil {
			p.Source, reason = match[1], match[2]
			break
		}
	}
	reason = strings.TrimSpace(reason)
	reason = cmp.Or(pythonMessage(reason), nodeMessage(reason), reason)
	p.Cause = strings.TrimSpace(reason[strings.LastIndexAny(reason, "\r\n")+1:])
	return p
}

// String returns a foreign message first, followed by the other parts in parentheses. A message of weir's own keeps its
// location in front.
func (p Parts) String() string {
	switch {
	case p.Source != "" && p.Location != "":
		return p.Cause + " (" + p.Source + "; " + p.Location + ")"
	case p.Source != "":
		return p.Cause + " (" + p.Source + ")"
	case p.Location != "":
		return p.Location + ": " + p.Cause
	}
	return p.Cause
}
