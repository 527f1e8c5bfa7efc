package aggregate

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
	"time"
)

// Window configures the time windows of an aggregate. An aggregate groups lines by key, like GROUP BY in SQL, and emits
// a row, which is a JSON object, for each group. With a Window it groups them by event time too. There are three kinds:
//
//   - Tumbling windows have a fixed length, Size or Months, and follow each other without overlap.
//   - Overlapping windows have a fixed length too, but a new one starts every Step or StepMonths.
//   - A session has no fixed length. It lasts until its group has had no line for the time Gap.
//
// Time and one of Size, Months and Gap are required.
type Window struct {
	Size time.Duration `json:",omitempty"`
	Step time.Duration `json:",omitempty"` // between the starts of consecutive windows; 0 means Size
	Gap  time.Duration `json:",omitempty"` // a session ends when its group has had no line for this long
	Time string        // the jq filter that extracts the event time
	Zone string        `json:",omitempty"` // the time zone to which windows are aligned; empty means UTC

	// Weeks aligns the windows to Mondays. Otherwise they are aligned to 1970-01-01, which was a Thursday.
	Weeks bool `json:",omitempty"`
	// Months and StepMonths replace Size and Step for calendar months. They are aligned to January 1970.
	Months     int `json:",omitempty"`
	StepMonths int `json:",omitempty"`

	// The remaining fields apply only to unbounded input.
	Late    time.Duration `json:",omitempty"` // how far a line's event time may lag behind the newest one in its partition
	HasLate bool          `json:",omitempty"` // Late was set explicitly, possibly to 0s
	Idle    time.Duration `json:",omitempty"` // a partition silent for this long stops holding windows open; 0 means never
}

// TimeField is the name by which a FieldError, which reports an invalid setting, refers to Window.Time.
const TimeField = "window time"

// The names of the first two fields of the JSON object that is emitted as a window's row.
const startField, endField = "window_start", "window_end"

// maxPanesPerWindow limits Size / Step. That is the number of panes, the slices of time that are merged to compute a
// window, and also the number of windows that contain a given line. The limit allows one day in steps of ten seconds.
const maxPanesPerWindow = 10_000

// maxMonthLength is the length of the longest month, ignoring daylight saving time.
const maxMonthLength = 31 * 24 * time.Hour

// MaxMonths limits the size of a window in months. Ten years is far from causing an overflow.
const MaxMonths = 120

// Length returns the approximate maximum length of a tumbling or overlapping window, or the gap for sessions.
func (w *Window) Length() time.Duration {
	return w.Size + w.Gap + time.Duration(w.Months)*maxMonthLength
}

// validate returns a description of what is wrong with w, or "" if it is valid.
func (w *Window) validate() string {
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
	case w.Step > 0 && w.Size/w.Step > maxPanesPerWindow:
		return fmt.Sprintf("each line would be in %d windows, and can be in at most %d: raise step", w.Size/w.Step, maxPanesPerWindow)
	}
	return ""
}

// Grid divides time into numbered, non-overlapping slices called panes. A line updates only the pane that contains it,
// and a window is computed by merging adjacent panes. A window has the number of its first pane. Times are microseconds
// since the Unix epoch.
//
// For sessions, a pane is as long as the gap, so all lines of a group within one pane belong to the same session.
type Grid struct {
	Panes int64 // the number of panes per window; 1 for sessions

	paneLength       int64 // the length of a pane; for months, the maximum length
	monthsPerPane    int64 // 0 unless the panes are calendar months
	epochShift       int64 // how long before 1970-01-01 pane 0 starts
	gap              int64 // 0 unless the windows are sessions
	zone             *time.Location
	utcOffset        int64 // the zone's offset on one reference date, which aligns the panes unless followsLocalTime is set
	followsLocalTime bool  // panes follow daylight saving changes, so a day may have 23 hours
}

func newGrid(w *Window) (*Grid, error) {
	if problem := w.validate(); problem != "" {
		return nil, &FieldError{Text: problem}
	}
	zone, err := time.LoadLocation(w.Zone)
	if err != nil || w.Zone == "Local" { // Nodes could disagree on what Local means.
		return nil, &FieldError{Text: fmt.Sprintf("zone %q is not a time zone: write a name such as Europe/Berlin, America/New_York or UTC", w.Zone)}
	}
	step := cmp.Or(w.Step, time.Duration(w.StepMonths)*maxMonthLength, w.Length())
	g := &Grid{Panes: int64(w.Length() / step), paneLength: step.Microseconds(), gap: w.Gap.Microseconds(), zone: zone}
	g.monthsPerPane = int64(cmp.Or(w.StepMonths, w.Months))
	if w.Weeks {
		g.epochShift = 3 * microsPerDay // from Monday to Thursday
	}
	// Daylight saving shifts clocks by an hour. Panes of up to an hour therefore stay aligned without special handling,
	// and the repeated hour gets panes of its own.
	g.followsLocalTime = g.gap == 0 && g.paneLength > microsPerHour && zone != time.UTC
	// The reference date is arbitrary but constant, so that all nodes and all runs compute the same panes.
	_, offsetSeconds := time.Date(2025, time.January, 1, 0, 0, 0, 0, zone).Zone()
	g.utcOffset = int64(offsetSeconds) * microsPerSecond
	return g, nil
}

// PaneOf returns the number of the pane that contains time t.
func (g *Grid) PaneOf(t int64) int64 {
	// Compute the pane as if the zone's offset never changed. If panes follow local time, the loops then correct it.
	pane := FloorDiv(t+g.utcOffset+g.epochShift, g.paneLength)
	if g.monthsPerPane > 0 {
		year, month, _ := time.UnixMicro(t + g.utcOffset).UTC().Date()
		pane = FloorDiv(12*int64(year-1970)+int64(month-time.January), g.monthsPerPane)
	}
	for g.followsLocalTime && g.PaneStart(pane) > t {
		pane--
	}
	for g.followsLocalTime && g.PaneStart(pane+1) <= t {
		pane++
	}
	return pane
}

// PaneStart returns the time at which a pane starts.
func (g *Grid) PaneStart(pane int64) int64 {
	// localClockTime is what the zone's clocks show at the start of the pane, encoded as if it were a time in UTC.
	localClockTime := pane*g.paneLength - g.epochShift
	if g.monthsPerPane > 0 {
		localClockTime = time.Date(1970, time.January+time.Month(pane*g.monthsPerPane), 1, 0, 0, 0, 0, time.UTC).UnixMicro()
	}
	if !g.followsLocalTime {
		return localClockTime - g.utcOffset
	}
	// Find the first instant at which the zone's clocks show localClockTime or later, by going through the zone's changes of
	// offset. time.Date cannot be used, because its result is unspecified for a time that is skipped or repeated.
	for from := localClockTime - microsPerDay; ; {
		local := time.UnixMicro(from).In(g.zone)
		_, offsetSeconds := local.Zone()
		_, nextTransition := local.ZoneBounds()
		start := max(from, localClockTime-int64(offsetSeconds)*microsPerSecond)
		if nextTransition.IsZero() || !nextTransition.After(local) || start < nextTransition.UnixMicro() {
			return start
		}
		from = nextTransition.UnixMicro()
	}
}

// appendBounds appends the opening brace of a row and its first two fields, window_start and window_end.
func (g *Grid) appendBounds(dst []byte, start, end int64) []byte {
	dst = g.appendTime(append(dst, `{"`+startField+`":"`...), start)
	dst = g.appendTime(append(dst, `","`+endField+`":"`...), end)
	return append(dst, '"')
}

func (g *Grid) appendTime(dst []byte, t int64) []byte {
	local := time.UnixMicro(t).In(g.zone)
	// RFC 3339 cannot represent an offset with seconds, which some zones had until 1972.
	if _, offsetSeconds := local.Zone(); offsetSeconds%60 != 0 {
		local = local.UTC()
	}
	return local.AppendFormat(dst, time.RFC3339Nano)
}

// paneBytes is the size of an encoded pane number. With windows, the aggregate keeps a group's state for each pane,
// under a key that consists of the pane number followed by the group's key.
const paneBytes = 8

// appendPane appends a pane number with its sign bit flipped, so that the encodings sort in numeric order.
func appendPane(dst []byte, pane int64) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(pane)^1<<63)
}

// splitPaneKey splits a key into its leading pane number and its group key. Without a window, keys have no pane number.
func (a *Aggregate) splitPaneKey(key []byte) (pane int64, group []byte) {
	if a.paneGrid == nil {
		return 0, key
	}
	return int64(binary.BigEndian.Uint64(key) ^ 1<<63), key[paneBytes:]
}
