// Package fileseries names the outputs (files or objects) of a sink that writes more than one, and determines when each
// output ends. It does not know where the outputs are stored.
//
//	out/{date}/part-{n}.jsonl.gz -> out/2026-03-01/part-00000001.jsonl.gz, out/2026-03-01/part-00000002.jsonl.gz, …
package fileseries

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The placeholders that every series supports. A template may also have placeholders whose values come from each line:
// its fields, or parts of its time, such as {hour} or {day}, the day of the month. Series leaves those unexpanded.
const (
	datePlaceholder   = "{date}"
	numberPlaceholder = "{n}"
	nodePlaceholder   = "{node}"
)

const (
	day = 24 * time.Hour
	// numberDigits is the zero-padded width of {n}, which makes names sort by number. It is enough for one output per
	// second for three years.
	numberDigits = 8
)

// Series describes the outputs of a sink: a template for their names, and the limits at which the sink rotates to the
// next one. In the template, {n} is a running number, {date} is the date on which the output starts, and {node} is the
// node's name.
type Series struct {
	Name  string        // the template
	Size  int64         // maximum bytes per output; 0 means no limit
	Every time.Duration // rotation period; 0 means none, although a Name with {date} still changes at midnight
	Zone  Zone          // the time zone of {date} and of the periods
}

// Rotates reports whether the series has a size or time limit. If it has neither, a plain file sink does not use the
// series. It writes one file and takes the name literally, for compatibility with earlier releases.
func (s Series) Rotates() bool { return s.Size > 0 || s.Every > 0 }

// HasPlaceholder reports whether the template has {date} or {n}.
func (s Series) HasPlaceholder() bool {
	return s.Numbered() || strings.Contains(s.Name, datePlaceholder)
}

// Numbered reports whether the template has {n}, so that each output gets a new name. Otherwise all outputs of one day
// have the same name.
func (s Series) Numbered() bool { return strings.Contains(s.Name, numberPlaceholder) }

// Check returns an error if rotation could give two outputs the same name.
func (s Series) Check() error {
	// If the period is a whole number of days, {date}, {day} or {n} gives each output its own name.
	daily := (s.HasPlaceholder() || strings.Contains(s.Name, "{day}")) && s.Every%day == 0
	hourly := strings.Contains(s.Name, "{hour}") && s.Every == time.Hour
	if s.Numbered() || s.Size == 0 && (s.Every == 0 || daily || hourly) {
		return nil
	}
	return errors.New("rotate needs {n} in the name to tell the files apart, as in 'out-{n}.jsonl'")
}

// Path returns the name of output number n, which starts at startAt.
func (s Series) Path(startAt time.Time, n int64) string {
	return WithNumber(strings.ReplaceAll(s.Name, datePlaceholder, startAt.In(s.Zone.locationOrUTC()).Format(time.DateOnly)), n)
}

// Shown returns the form in which the series is shown to users: the template with a * for each placeholder other than
// {node}.
func (s Series) Shown() string { return maskPlaceholders(s.Name, "*") }

// End returns the rotation time of an output that starts at startAt, or the zero time for never. Periods are aligned to
// the clock, so a period of 1h ends on the full hour.
func (s Series) End(startAt time.Time) (end time.Time) {
	if s.Every > 0 {
		end = s.Zone.periodEnd(startAt, s.Every)
	}
	midnight := s.Zone.periodEnd(startAt, day)
	if strings.Contains(s.Name, datePlaceholder) && s.Every <= day && (end.IsZero() || end.After(midnight)) {
		return midnight
	}
	return end
}

// Split returns the deepest directory that contains all outputs, and the series relative to that directory.
func (s Series) Split() (dir string, rel Series) {
	first := strings.Index(maskPlaceholders(s.Name, "\x00"), "\x00") // A zero byte cannot occur in a path, so it marks the first placeholder.
	dirLen := strings.LastIndex(s.Name[:max(first, 0)], "/") + 1
	dir, s.Name = cleanLocation(s.Name[:dirLen]), s.Name[dirLen:]
	return dir, s
}

// cleanLocation is filepath.Clean for a path, or for the address of an object.
func cleanLocation(location string) string {
	if rest, isObject := strings.CutPrefix(location, "s3://"); isObject {
		return "s3://" + filepath.Clean(rest)
	}
	return filepath.Clean(location)
}

// Renumberer returns a function that replaces the value of {n} in a path of the series.
func (s Series) Renumberer() func(path string, n int64) string {
	pattern := s.nameRegexp()
	return func(path string, n int64) string {
		bounds := pattern.FindStringSubmatchIndex(path)
		for i := len(bounds) - 2; i > 0; i -= 2 {
			path = path[:bounds[i]] + WithNumber(numberPlaceholder, n) + path[bounds[i+1]:]
		}
		return path
	}
}

// Last returns the highest {n} among the paths that belong to the series, or 0 if there is none.
func (s Series) Last(paths []string) (highest int64) {
	numberOf := s.Numbers()
	for _, path := range paths {
		highest = max(highest, numberOf(path))
	}
	return highest
}

// Numbers returns a parser that extracts {n} from a path. The parser returns 0 if the path does not belong to the
// series.
func (s Series) Numbers() func(path string) int64 {
	pattern := s.nameRegexp()
	return func(path string) (n int64) {
		if m := pattern.FindStringSubmatch(path); len(m) > 1 {
			n, _ = strconv.ParseInt(m[1], 10, 64) // The pattern limits the digits, so this cannot overflow.
		}
		return n
	}
}

// Prefix returns the literal part of the template before its first placeholder other than {node}.
func (s Series) Prefix() string {
	prefix, _, _ := strings.Cut(maskPlaceholders(s.Name, "\x00"), "\x00")
	return prefix
}

// BeforeNumber returns the text that precedes {n} in the names of the outputs that start at startAt.
func (s Series) BeforeNumber(startAt time.Time) string {
	s.Name, _, _ = strings.Cut(s.Name, numberPlaceholder)
	return s.Path(startAt, 0)
}

// nameRegexp returns an expression that matches the names of all outputs, on any node. Its first group captures {n}.
func (s Series) nameRegexp() *regexp.Regexp {
	tokens := tokenize(string([]rune(s.Name))) // Converting through runes replaces invalid UTF-8.
	for i, t := range tokens {
		switch {
		case t == datePlaceholder:
			tokens[i] = `\d{4}-\d\d-\d\d`
		case t == numberPlaceholder:
			tokens[i] = fmt.Sprintf(`(\d{%d,18})`, numberDigits)
		case t == nodePlaceholder:
			tokens[i] = `[^/]+`
		case isTimePlaceholder(t):
			tokens[i] = strings.Repeat(`\d`, len(timeLayouts[t]))
		case isFieldPlaceholder(t):
			tokens[i] = `[^/]*`
		case t == inputPlaceholder:
			tokens[i] = `(?s:.+)`
		default:
			tokens[i] = regexp.QuoteMeta(t)
		}
	}
	return regexp.MustCompile("^" + strings.Join(tokens, "") + "$")
}

// Matcher returns a function that reports whether a path could be an output of any of the given name templates.
func Matcher(names ...string) func(path string) bool {
	var patterns []*regexp.Regexp
	for _, name := range names {
		patterns = append(patterns, Series{Name: absPath(name)}.nameRegexp())
	}
	return func(path string) bool {
		return slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return p.MatchString(absPath(path)) })
	}
}

func absPath(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}
