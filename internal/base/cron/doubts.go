package cron

// What a line means here must not change, since the leaders of all releases compute its times. So where it may surprise, weir warns.

import (
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	robfig "github.com/robfig/cron/v3"
)

// star is the bit by which the parser marks a field as unrestricted.
const star = 1 << 63

// The places of the two fields for days in a line.
const dayField, weekdayField = 2, 4

// fieldNames has what the values of each field are.
var fieldNames = [...]string{"minutes", "hours", "days", "months", "weekdays"}

// Warnings returns a sentence for each part of a line that means something other than in crontab(5), or than it seems to.
func Warnings(line string) (doubts []string) {
	words := strings.Fields(line)
	t, err := Parse(line, "")
	if err != nil || len(words) != len(fieldNames) {
		return nil
	}
	for i, word := range words {
		for item := range strings.SplitSeq(word, ",") {
			doubts = append(doubts, itemDoubt(i, item))
		}
	}
	doubts = append(doubts, daysDoubt(t.fields, words))
	doubts = slices.DeleteFunc(doubts, func(doubt string) bool { return doubt == "" })
	for i, doubt := range doubts {
		doubts[i] = fmt.Sprintf("schedule %q%s", line, doubt)
	}
	return doubts
}

// itemDoubt looks at one item of a field's list.
func itemDoubt(field int, item string) string {
	_, step, stepped := strings.Cut(item, "/")
	if strings.HasPrefix(item, "*-") || strings.HasPrefix(item, "?-") {
		return fmt.Sprintf(": %s is no range, and means *", item)
	}
	values := valuesOf(field, item)
	if !stepped || bits.OnesCount64(values) != 1 {
		return ""
	}
	doubt := fmt.Sprintf(": the step of %s is beyond its range of %s, so that means only %d", item, fieldNames[field], bits.TrailingZeros64(values))
	if minutes, _ := strconv.Atoi(step); field == 0 && item[0] == '*' && minutes <= 24*60 {
		doubt += fmt.Sprintf(": for a period, write one such as @every %dm", minutes)
	}
	return doubt
}

// valuesOf returns the values that an item names in a field, as bits.
func valuesOf(field int, item string) uint64 {
	words := []string{"*", "*", "*", "*", "*"}
	words[field] = item
	parsed, _ := robfig.ParseStandard(strings.Join(words, " "))
	s, ok := parsed.(*robfig.SpecSchedule)
	if !ok {
		return 0
	}
	return [...]uint64{s.Minute, s.Hour, s.Dom, s.Month, s.Dow}[field] &^ star
}

// daysDoubt compares two rules. In crontab, a day must fit both fields if one of them begins with a star, and otherwise either. The
// parser asks instead whether a field has a star without a step.
func daysDoubt(s *robfig.SpecSchedule, words []string) string {
	starred := func(field int) bool { return words[field][0] == '*' || words[field][0] == '?' }
	both := (s.Dom|s.Dow)&star != 0
	everyDay := s.Dom&^star == valuesOf(dayField, "*") && s.Dow&^star == valuesOf(weekdayField, "*")
	switch {
	case everyDay, both == (starred(dayField) || starred(weekdayField)):
		return ""
	case both:
		return " runs on each day that fits both the day and the weekday, whereas crontab needs either: leave only * in the field that has it"
	}
	return " runs on each day that fits either the day or the weekday, whereas crontab needs both if one begins with *: " +
		"write * for one of them, or a range such as 1-31/2 if either is meant"
}

// ZoneWarning returns a sentence if a zone has no effect on a line, or else "".
func ZoneWarning(line, zone string) string {
	t, err := Parse(line, zone)
	if err != nil || t.every == 0 || zone == "" || zone == "UTC" {
		return ""
	}
	return fmt.Sprintf("zone %s has no effect on schedule %q, whose periods are aligned to UTC: leave it out, or write a line such as '0 0 * * *'", zone, line)
}
