package cron

// This file warns about cron expressions that may not mean what the user expects. weir cannot simply change how it
// interprets them, because the Raft leader computes the firing times, and leaders of all releases must agree on them.

import (
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	robfig "github.com/robfig/cron/v3"
)

// weir parses expressions with the library robfig/cron, which stores the values that a field selects as a bit mask.
// wildcardBit is the extra bit that the library sets in the mask of an unrestricted field.
const wildcardBit = 1 << 63

// The indexes of the day-of-month and day-of-week fields in an expression.
const dayOfMonthField, weekdayField = 2, 4

// fieldNames names the five fields in warnings.
var fieldNames = [...]string{"minutes", "hours", "days", "months", "weekdays"}

// Warnings returns a message for each part of an expression whose meaning differs from crontab(5), or from what it
// appears to mean.
func Warnings(expr string) (warnings []string) {
	words := strings.Fields(expr)
	schedule, err := Parse(expr, "")
	if err != nil || len(words) != len(fieldNames) {
		return nil
	}
	for i, word := range words {
		for item := range strings.SplitSeq(word, ",") {
			warnings = append(warnings, itemWarning(i, item))
		}
	}
	warnings = append(warnings, dayFieldsWarning(schedule.spec, words))
	warnings = slices.DeleteFunc(warnings, func(warning string) bool { return warning == "" })
	for i, warning := range warnings {
		warnings[i] = fmt.Sprintf("schedule %q%s", expr, warning)
	}
	return warnings
}

// itemWarning checks one item of a field's comma-separated list. It returns the text that follows the quoted expression
// in a warning, or "" if the item is fine.
func itemWarning(field int, item string) string {
	_, step, hasStep := strings.Cut(item, "/")
	if strings.HasPrefix(item, "*-") || strings.HasPrefix(item, "?-") {
		return fmt.Sprintf(": %s is not a range, and means *", item)
	}
	values := valueMask(field, item)
	// Warn about a step that is so large that the item selects only one value, as in */90 for minutes.
	if !hasStep || bits.OnesCount64(values) != 1 {
		return ""
	}
	warning := fmt.Sprintf(": the step of %s is beyond its range of %s, so that means only %d", item, fieldNames[field], bits.TrailingZeros64(values))
	if minutes, _ := strconv.Atoi(step); field == 0 && item[0] == '*' && minutes <= 24*60 { // Field 0 is the minutes.
		warning += fmt.Sprintf(": for a period, write one such as @every %dm", minutes)
	}
	return warning
}

// valueMask returns the values that an item selects in a field, as a bit mask.
func valueMask(field int, item string) uint64 {
	words := []string{"*", "*", "*", "*", "*"}
	words[field] = item
	parsed, _ := robfig.ParseStandard(strings.Join(words, " "))
	s, ok := parsed.(*robfig.SpecSchedule)
	if !ok {
		return 0
	}
	return [...]uint64{s.Minute, s.Hour, s.Dom, s.Month, s.Dow}[field] &^ wildcardBit
}

// dayFieldsWarning returns a warning's text, as itemWarning does, if weir combines the day of the month (Dom) and the
// day of the week (Dow) differently from crontab.
//
// In crontab, a day must match both fields if one of them begins with a star, and otherwise either field. The library
// that weir uses requires both only if one of them has a star without a step. The two thus disagree about */2, for example.
func dayFieldsWarning(s *robfig.SpecSchedule, words []string) string {
	startsWithStar := func(field int) bool { return words[field][0] == '*' || words[field][0] == '?' }
	requiresBoth := (s.Dom|s.Dow)&wildcardBit != 0
	everyDay := s.Dom&^wildcardBit == valueMask(dayOfMonthField, "*") && s.Dow&^wildcardBit == valueMask(weekdayField, "*")
	switch {
	case everyDay, requiresBoth == (startsWithStar(dayOfMonthField) || startsWithStar(weekdayField)):
		return ""
	case requiresBoth:
		return " runs on each day that fits both the day and the weekday, whereas crontab needs either: leave only * in the field that has it"
	}
	return " runs on each day that fits either the day or the weekday, whereas crontab needs both if one begins with *: " +
		"write * for one of them, or a range such as 1-31/2 if either is meant"
}

// ZoneWarning returns a warning if the time zone has no effect on the expression, or "".
func ZoneWarning(expr, zone string) string {
	schedule, err := Parse(expr, zone)
	if err != nil || schedule.interval == 0 || zone == "" || zone == "UTC" { // Only an @every expression has an interval, and only that ignores the zone.
		return ""
	}
	return fmt.Sprintf("zone %s has no effect on schedule %q, whose periods are aligned to UTC: leave it out, or write a line such as '0 0 * * *'",
		zone, expr)
}
