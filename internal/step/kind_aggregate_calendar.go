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
	// maxWeeks is ten years, which is also the limit for a duration in months or in any other unit.
	maxWeeks = 522
)

// calendarDurationType returns the decoder for two keys of an aggregate's window w: "size", its length, and "step", the
// interval at which windows begin. In addition to an ordinary duration, it accepts weeks ("1w") and calendar months
// ("1mo"). Weeks also set w.Weeks, which makes the windows begin on Mondays. Months differ in length, so their number is
// stored in *months and the decoded duration is 0.
func calendarDurationType(w *aggregate.Window, months *int) configkey.Type[time.Duration] {
	return configkey.NewType(configkey.TextSchema, func(d *configkey.Decoder, n configkey.Node, key string) (time.Duration, error) {
		text, _ := configkey.Scalar(n)
		unit := strings.TrimLeft(text, "0123456789.")
		maxCount, isCalendarUnit := map[string]int{"w": maxWeeks, "mo": aggregate.MaxMonths}[unit]
		if !isCalendarUnit {
			return kind.SpanType(time.Millisecond).Read(d, n, key) // an ordinary duration of at least 1 ms
		}
		count, err := strconv.Atoi(strings.TrimSuffix(text, unit))
		if err != nil || count < 1 || count > maxCount {
			return 0, d.Errorf(n, "%s is %s, but must be a whole number from 1%s to %d%[3]s", key, configkey.Truncate(text), unit, maxCount)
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
	// ShouldValidate is false when the file is decoded a second time, which would only repeat the warning.
	if d.ShouldValidate() && w.Size > 0 && !w.Weeks && cmp.Or(w.Step, w.Size)%week == 0 && w.Size%week == 0 {
		text := "these windows begin on Thursday, as 1970-01-01 did: for weeks that begin on Monday, write size: " + strconv.Itoa(int(w.Size/week)) + "w"
		d.Warnings = append(d.Warnings, configkey.Error{Pos: d.Pos(configkey.ValueOf(n, "size")), Text: text})
	}
}
