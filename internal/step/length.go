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
	// weeksMax is ten years, as for the other units.
	weeksMax = 522
)

// calendarSpan is the size or the step of w. Beside a duration it may be weeks, as in 1w. It may also be months, as in 1mo: then their
// number goes to months, and the duration is 0.
func calendarSpan(w *aggregate.Window, months *int) keys.Type[time.Duration] {
	return keys.NewType(keys.TextSchema, func(d *keys.Decoder, n keys.Node, key string) (time.Duration, error) {
		text, _ := keys.Scalar(n)
		unit := strings.TrimLeft(text, "0123456789.")
		most, ofCalendar := map[string]int{"w": weeksMax, "mo": aggregate.MaxMonths}[unit]
		if !ofCalendar {
			return kind.SpanType(time.Millisecond).Read(d, n, key)
		}
		count, err := strconv.Atoi(strings.TrimSuffix(text, unit))
		if err != nil || count < 1 || count > most {
			return 0, d.Errorf(n, "%s is %s, it can be a whole number from 1%s to %d%[3]s", key, keys.Truncate(text), unit, most)
		}
		if unit == "mo" {
			*months = count
			return 0, nil
		}
		w.Weeks = true
		return time.Duration(count) * week, nil
	})
}

// warnOfThursday warns of windows that are whole weeks, and begin on another day than weeks do. n is their mapping.
func warnOfThursday(d *keys.Decoder, n keys.Node, w *aggregate.Window) {
	if d.ShouldValidate() && w.Size > 0 && !w.Weeks && cmp.Or(w.Step, w.Size)%week == 0 && w.Size%week == 0 {
		text := "these windows begin on Thursday, as 1970-01-01 did: for weeks that begin on Monday, write size: " + strconv.Itoa(int(w.Size/week)) + "w"
		d.Warnings = append(d.Warnings, keys.Error{Pos: d.Pos(keys.ValueOf(n, "size")), Text: text})
	}
}
