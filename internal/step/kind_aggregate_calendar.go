package step

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/step/aggregate"
	"weir/internal/step/kind"
)

const (
	week = 7 * 24 * time.Hour
	// maxWeeks is ten years, the same limit as for the other units.
	maxWeeks = 522
)

// calendarSpanType returns the decoder for the size or the step of window w. In addition to an ordinary duration, it
// accepts weeks ("1w"), which also sets w.Weeks, and calendar months ("1mo"). Months differ in length, so their number
// is stored in *months and the decoded duration is 0.
func calendarSpanType(w *aggregate.Window, months *int) configkey.Type[time.Duration] {
	return configkey.NewType(configkey.TextSchema, func(d *configkey.Decoder, n configkey.Node, key string) (time.Duration, error) {
		text, _ := configkey.Scalar(n)
		unit := strings.TrimLeft(text, "0123456789.")
		maxCount, isCalendarUnit := map[string]int{"w": maxWeeks, "mo": aggregate.MaxMonths}[unit]
		if !isCalendarUnit {
			return kind.SpanType(time.Millisecond).Read(d, n, key)
		}
		count, err := strconv.Atoi(strings.TrimSuffix(text, unit))
		if err != nil || count < 1 || count > maxCount {
			return 0, d.Errorf(n, "%s is %s, it can be a whole number from 1%s to %d%[3]s", key, configkey.Truncate(text), unit, maxCount)
		}
		if unit == "mo" {
			*months = count
			return 0, nil
		}
		w.Weeks = true
		return time.Duration(count) * week, nil
	})
}

// warnIfWeeksStartOnThursday warns about a window whose size and step are multiples of a week but were not written in
// weeks, such as "7d". Such windows are aligned to the Unix epoch, a Thursday, and not to Monday. n is the YAML mapping
// of the window.
func warnIfWeeksStartOnThursday(d *configkey.Decoder, n configkey.Node, w *aggregate.Window) {
	if d.ShouldValidate() && w.Size > 0 && !w.Weeks && cmp.Or(w.Step, w.Size)%week == 0 && w.Size%week == 0 {
		text := "these windows begin on Thursday, as 1970-01-01 did: for weeks that begin on Monday, write size: " + strconv.Itoa(int(w.Size/week)) + "w"
		d.Warnings = append(d.Warnings, configkey.Error{Pos: d.Pos(configkey.ValueOf(n, "size")), Text: text})
	}
}
