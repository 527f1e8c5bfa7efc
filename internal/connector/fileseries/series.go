// Package fileseries names the outputs of a sink that rotates, and says when each one ends. It knows nothing of where they are stored.
//
//	out/{date}/part-{n}.jsonl.gz  ->  out/2026-03-01/part-00000001.jsonl.gz, out/2026-03-01/part-00000002.jsonl.gz, …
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

// The placeholders of every series. template.go has those that a Namer fills in.
const (
	date   = "{date}"
	number = "{n}"
	node   = "{node}"
)

const (
	day = 24 * time.Hour
	// digits is the width of {n}, by which names sort: enough for one output a second for three years.
	digits = 8
)

// Series is the name of a sink's outputs, and when it begins the next one.
type Series struct {
	Name  string        // with placeholders
	Size  int64         // the most bytes of an output; 0 = no limit
	Every time.Duration // the period of an output; 0 = a day if Name has {date}, else none
	Zone  Zone          // of {date}, and of the periods
}

// Rotates reports whether the series has a limit. Without one, a pipeline file means the name as it is, as in earlier releases.
func (s Series) Rotates() bool { return s.Size > 0 || s.Every > 0 }

// HasPlaceholder reports whether the name has {date} or {n}.
func (s Series) HasPlaceholder() bool { return s.Numbered() || strings.Contains(s.Name, date) }

// Numbered reports whether each output gets a new name. Otherwise those of one day have the same.
func (s Series) Numbered() bool { return strings.Contains(s.Name, number) }

// Check returns an error if two outputs could get one name.
func (s Series) Check() error {
	daily := (s.HasPlaceholder() || strings.Contains(s.Name, "{day}")) && s.Every%day == 0
	hourly := strings.Contains(s.Name, "{hour}") && s.Every == time.Hour
	if s.Numbered() || s.Size == 0 && (s.Every == 0 || daily || hourly) {
		return nil
	}
	return errors.New("rotate needs {n} in the name to tell the files apart, as in 'out-{n}.jsonl'")
}

// Path returns the name of output n, which begins at a time.
func (s Series) Path(begins time.Time, n int64) string {
	return WithNumber(strings.ReplaceAll(s.Name, date, begins.In(s.Zone.get()).Format(time.DateOnly)), n)
}

// Shown returns the name with a * for each placeholder.
func (s Series) Shown() string { return mask(s.Name, "*") }

// End returns when an output ends that begins at a time; zero: never. Periods follow the clock, so one of 1h ends at the full hour.
func (s Series) End(begins time.Time) (end time.Time) {
	if s.Every > 0 {
		end = s.Zone.periodEnd(begins, s.Every)
	}
	midnight := s.Zone.periodEnd(begins, day)
	if strings.Contains(s.Name, date) && s.Every <= day && (end.IsZero() || end.After(midnight)) {
		return midnight
	}
	return end
}

// Split returns the directory that all outputs are below, and the series relative to it.
func (s Series) Split() (dir string, below Series) {
	first := strings.Index(mask(s.Name, "\x00"), "\x00")
	at := strings.LastIndex(s.Name[:max(first, 0)], "/") + 1
	dir, s.Name = filepath.Clean(s.Name[:at]), s.Name[at:]
	return dir, s
}

// Last returns the highest number in those of the paths that belong to the series; 0: there is none.
func (s Series) Last(paths []string) (last int64) {
	numberOf := s.Numbers()
	for _, path := range paths {
		last = max(last, numberOf(path))
	}
	return last
}

// Numbers returns a function that gives the number in a path; 0: the path does not belong to the series.
func (s Series) Numbers() func(path string) int64 {
	pattern := s.pattern()
	return func(path string) (n int64) {
		if m := pattern.FindStringSubmatch(path); len(m) > 1 {
			n, _ = strconv.ParseInt(m[1], 10, 64) // The pattern limits its digits.
		}
		return n
	}
}

// Prefix returns the text with which all names begin.
func (s Series) Prefix() string {
	prefix, _, _ := strings.Cut(mask(s.Name, "\x00"), "\x00")
	return prefix
}

// BeforeNumber returns the text before the number, in the names of the outputs that begin at a time.
func (s Series) BeforeNumber(begins time.Time) string {
	s.Name, _, _ = strings.Cut(s.Name, number)
	return s.Path(begins, 0)
}

// pattern matches the names of all outputs, on any node.
func (s Series) pattern() *regexp.Regexp {
	all := tokens(string([]rune(s.Name))) // As runes, it is UTF-8.
	for i, t := range all {
		switch {
		case t == date:
			all[i] = `\d{4}-\d\d-\d\d`
		case t == number:
			all[i] = fmt.Sprintf(`(\d{%d,18})`, digits)
		case t == node:
			all[i] = `[^/]+`
		case isTime(t):
			all[i] = strings.Repeat(`\d`, len(layouts[t]))
		case isField(t):
			all[i] = `[^/]*`
		default:
			all[i] = regexp.QuoteMeta(t)
		}
	}
	return regexp.MustCompile("^" + strings.Join(all, "") + "$")
}

// Matcher returns a function that reports whether a path is that of an output of one of the series with these names.
func Matcher(names ...string) func(path string) bool {
	var patterns []*regexp.Regexp
	for _, name := range names {
		patterns = append(patterns, Series{Name: absolute(name)}.pattern())
	}
	return func(path string) bool {
		return slices.ContainsFunc(patterns, func(p *regexp.Regexp) bool { return p.MatchString(absolute(path)) })
	}
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}
