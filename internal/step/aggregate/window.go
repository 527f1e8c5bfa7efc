package aggregate

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
	"time"
)

// Window divides the groups of an aggregate by the times of their lines. It needs Time, and either Size or Gap.
type Window struct {
	Size time.Duration `json:",omitempty"`
	Step time.Duration `json:",omitempty"` // between the starts of two windows; 0 = Size
	Gap  time.Duration `json:",omitempty"` // A session ends when its group has had no line for so long.
	Time string        // a jq filter
	Zone string        `json:",omitempty"` // by whose clocks windows begin; "" = UTC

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

// check returns what is wrong with w, or "".
func (w *Window) check() string {
	for _, d := range []time.Duration{w.Size, w.Step, w.Gap, w.Late, w.Idle} {
		if d < 0 || d%time.Millisecond != 0 {
			return fmt.Sprintf("the durations of a window are whole milliseconds, and %v is not", d)
		}
	}
	switch {
	case w.Size == 0 && w.Gap == 0:
		return "a window needs size, as in size: 1m, or gap for sessions"
	case w.Gap > 0 && w.Size+w.Step > 0:
		return "a window with gap is a session, which has no size and no step: remove these, or gap"
	case strings.TrimSpace(w.Time) == "":
		return "a window needs time, a jq filter that gives the time of a line, as in time: .time"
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

	step  int64
	gap   int64 // 0 unless the windows are sessions
	zone  *time.Location
	east  int64 // the offset of the zone, for panes of a fixed length
	local bool  // Panes follow the zone's clocks when these change, so a day may have 23 hours.
}

func newGrid(w *Window) (*Grid, error) {
	if problem := w.check(); problem != "" {
		return nil, &FieldError{Text: problem}
	}
	zone, err := time.LoadLocation(w.Zone)
	if err != nil || w.Zone == "Local" { // Nodes would disagree on Local.
		return nil, &FieldError{Text: fmt.Sprintf("zone %q is no time zone: write a name such as Europe/Berlin, America/New_York or UTC", w.Zone)}
	}
	step := cmp.Or(w.Step, w.Size, w.Gap)
	g := &Grid{Panes: max(1, int64(w.Size/step)), step: step.Microseconds(), gap: w.Gap.Microseconds(), zone: zone}
	// Clocks change by an hour, so shorter panes stay aligned, and the repeated hour gets panes of its own.
	g.local = g.gap == 0 && g.step > hour && zone != time.UTC
	_, east := time.Date(2025, time.January, 1, 0, 0, 0, 0, zone).Zone()
	g.east = int64(east) * second
	return g, nil
}

// Pane returns the number of the pane that has the time t.
func (g *Grid) Pane(t int64) int64 {
	pane := floorDiv(t+g.east, g.step)
	for g.local && g.Start(pane) > t {
		pane--
	}
	for g.local && g.Start(pane+1) <= t {
		pane++
	}
	return pane
}

// Start returns the first time of a pane.
func (g *Grid) Start(pane int64) int64 {
	clock := pane * g.step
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
