package aggregate

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
	"time"
)

// Window divides the groups of an aggregate by the times of their lines. It needs Time, and one of Size, Months and Gap.
type Window struct {
	Size time.Duration `json:",omitempty"`
	Step time.Duration `json:",omitempty"` // between the starts of two windows; 0 = Size
	Gap  time.Duration `json:",omitempty"` // A session ends when its group has had no line for so long.
	Time string        // a jq filter
	Zone string        `json:",omitempty"` // by whose clocks windows begin; "" = UTC

	// Weeks aligns the windows to Mondays. Otherwise they are aligned to 1970-01-01, which was a Thursday.
	Weeks bool `json:",omitempty"`
	// Months takes the place of Size, and StepMonths that of Step, for months of the calendar. They are aligned to January 1970.
	Months     int `json:",omitempty"`
	StepMonths int `json:",omitempty"`

	// These matter only if the input does not end.
	Late    time.Duration `json:",omitempty"` // how far a line may be behind the earlier ones of its partition
	HasLate bool          `json:",omitempty"` // Late was given, perhaps as 0s.
	Idle    time.Duration `json:",omitempty"` // after which a silent partition holds no window open; 0 = never
}

// TimeField is the Name of a FieldError in Window.Time.
const TimeField = "window time"

// The row of a window begins with these members.
const startField, endField = "window_start", "window_end"

// panesMax is the most windows that a line may be in. Each costs a merge. A day in steps of ten seconds fits.
const panesMax = 10_000

// monthMax is the length of the longest month, apart from daylight saving time.
const monthMax = 31 * 24 * time.Hour

// MaxMonths is the most months of a window. Ten years are far from an overflow.
const MaxMonths = 120

// Length returns about how long a fixed window is at most, or the gap of sessions.
func (w *Window) Length() time.Duration { return w.Size + w.Gap + time.Duration(w.Months)*monthMax }

// check returns what is wrong with w, or "".
func (w *Window) check() string {
	for _, d := range []time.Duration{w.Size, w.Step, w.Gap, w.Late, w.Idle} {
		if d < 0 || d%time.Millisecond != 0 {
			return fmt.Sprintf("the durations of a window are whole milliseconds, and %v is not", d)
		}
	}
	switch {
	case min(w.Months, w.StepMonths) < 0 || max(w.Months, w.StepMonths) > MaxMonths:
		return fmt.Sprintf("a window can have 1 to %d months", MaxMonths)
	case w.Length() == 0:
		return "a window needs size, as in size: 1m, or gap for sessions"
	case w.Gap > 0 && (w.Size+w.Step > 0 || w.Months+w.StepMonths > 0 || w.Weeks):
		return "a window with gap is a session, which has no size and no step: remove these, or gap"
	case strings.TrimSpace(w.Time) == "":
		return "a window needs time, a jq filter that gives the time of a line, as in time: .time"
	case w.Months+w.StepMonths > 0 && (w.Size+w.Step > 0 || w.Weeks):
		return "months differ in length, so a window has both size and step in months, or neither: write size: 3mo, step: 1mo or size: 30d, step: 1d"
	case w.StepMonths > 0 && w.Months%w.StepMonths != 0:
		return fmt.Sprintf("the step %dmo of the window does not divide its size %dmo: make size a multiple of step", w.StepMonths, w.Months)
	case w.Step > 0 && w.Size%w.Step != 0:
		return fmt.Sprintf("the step %v of the window does not divide its size %v: make size a multiple of step", w.Step, w.Size)
	case w.Step > 0 && w.Size/w.Step > panesMax:
		return fmt.Sprintf("each line would be in %d windows, and can be in at most %d: raise step", w.Size/w.Step, panesMax)
	}
	return ""
}

// Grid divides time into numbered panes. A line is added to its pane alone, and a window merges adjacent panes. A window has the
// number of its first pane. Times are microseconds since 1970.
//
// The panes of sessions are as long as the gap, so the lines that a group has in one pane are all in one session.
type Grid struct {
	Panes int64 // in a window; 1 for sessions

	step   int64 // the length of a pane; of months, the greatest
	months int64 // in a pane; 0 unless the panes are months
	shift  int64 // how long before 1970-01-01 pane 0 begins
	gap    int64 // 0 unless the windows are sessions
	zone   *time.Location
	east   int64 // the offset of the zone, for panes of a fixed length
	local  bool  // Panes follow the zone's clocks when these change, so a day may have 23 hours.
}

func newGrid(w *Window) (*Grid, error) {
	if problem := w.check(); problem != "" {
		return nil, &FieldError{Text: problem}
	}
	zone, err := time.LoadLocation(w.Zone)
	if err != nil || w.Zone == "Local" { // Nodes would disagree on Local.
		return nil, &FieldError{Text: fmt.Sprintf("zone %q is no time zone: write a name such as Europe/Berlin, America/New_York or UTC", w.Zone)}
	}
	step := cmp.Or(w.Step, time.Duration(w.StepMonths)*monthMax, w.Length())
	g := &Grid{Panes: int64(w.Length() / step), step: step.Microseconds(), gap: w.Gap.Microseconds(), zone: zone}
	g.months = int64(cmp.Or(w.StepMonths, w.Months))
	if w.Weeks {
		g.shift = 3 * day // from Monday to Thursday
	}
	// Clocks change by an hour, so shorter panes stay aligned, and the repeated hour gets panes of its own.
	g.local = g.gap == 0 && g.step > hour && zone != time.UTC
	_, east := time.Date(2025, time.January, 1, 0, 0, 0, 0, zone).Zone()
	g.east = int64(east) * second
	return g, nil
}

// PaneOf returns the number of the pane that has the time t.
func (g *Grid) PaneOf(t int64) int64 {
	pane := floorDiv(t+g.east+g.shift, g.step)
	if g.months > 0 {
		year, month, _ := time.UnixMicro(t + g.east).UTC().Date()
		pane = floorDiv(12*int64(year-1970)+int64(month-time.January), g.months)
	}
	for g.local && g.PaneStart(pane) > t {
		pane--
	}
	for g.local && g.PaneStart(pane+1) <= t {
		pane++
	}
	return pane
}

// PaneStart returns the first time of a pane.
func (g *Grid) PaneStart(pane int64) int64 {
	clock := pane*g.step - g.shift
	if g.months > 0 {
		clock = time.Date(1970, time.January+time.Month(pane*g.months), 1, 0, 0, 0, 0, time.UTC).UnixMicro()
	}
	if !g.local {
		return clock - g.east
	}
	// This finds the first moment at which the clocks show that time or a later one. time.Date does not say what it does with a time
	// that is skipped or repeated.
	for from := clock - day; ; {
		at := time.UnixMicro(from).In(g.zone)
		_, east := at.Zone()
		_, change := at.ZoneBounds()
		start := max(from, clock-int64(east)*second)
		if change.IsZero() || !change.After(at) || start < change.UnixMicro() {
			return start
		}
		from = change.UnixMicro()
	}
}

// appendBounds appends the first two members of a row.
func (g *Grid) appendBounds(dst []byte, start, end int64) []byte {
	dst = g.appendTime(append(dst, `{"`+startField+`":"`...), start)
	dst = g.appendTime(append(dst, `","`+endField+`":"`...), end)
	return append(dst, '"')
}

func (g *Grid) appendTime(dst []byte, t int64) []byte {
	at := time.UnixMicro(t).In(g.zone)
	if _, east := at.Zone(); east%60 != 0 { // RFC 3339 cannot spell such an offset, which some zones had until 1972.
		at = at.UTC()
	}
	return at.AppendFormat(dst, time.RFC3339Nano)
}

// paneBytes is the length of a pane's number within a key. Its bytes compare as the numbers do.
const paneBytes = 8

func appendPane(dst []byte, pane int64) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(pane)^1<<63)
}

// cutPane splits a key that begins with its pane. Without a window, keys have none.
func (a *Aggregate) cutPane(key []byte) (pane int64, group []byte) {
	if a.grid == nil {
		return 0, key
	}
	return int64(binary.BigEndian.Uint64(key) ^ 1<<63), key[paneBytes:]
}
