// Package cron computes when a cron expression fires in a given time zone. It reads no clock.
//
// Daylight saving changes are handled as in Vixie cron. Times that the clocks skip fire once, at the moment of the
// change. A time that occurs twice fires only the first time, unless the expression matches every hour.
package cron

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	_ "time/tzdata" // A machine may have no zone files.

	robfig "github.com/robfig/cron/v3"
)

const (
	// maxExprBytes limits the length of an expression. It is enough to list every value of every field.
	maxExprBytes = 512
	day          = 24 * time.Hour
	allHoursMask = 1<<24 - 1 // one bit for each hour of the day
)

// Schedule is a parsed cron expression together with its time zone.
type Schedule struct {
	// spec holds the five fields, as parsed by the library robfig/cron. In a real time zone, the library would drop the
	// times that the clocks skip. It therefore only sees wall times: what the zone's clocks show, stored as if it were UTC.
	spec *robfig.SpecSchedule
	// interval is set instead of spec for an @every expression.
	interval time.Duration
	zone     *time.Location
}

// Parse parses an expression: five fields, a shorthand such as @daily, or @every followed by a duration. An empty zone
// means UTC.
func Parse(expr, zone string) (Schedule, error) {
	location, err := LoadZone(zone)
	if err != nil {
		return Schedule{}, err
	}
	if len(expr) > maxExprBytes {
		return Schedule{}, fmt.Errorf("schedule has %d bytes; the limit is %d", len(expr), maxExprBytes)
	}
	s := Schedule{zone: location}
	if err := s.parseWords(strings.Fields(expr)); err != nil {
		return Schedule{}, fmt.Errorf("schedule %q %w", expr, err)
	}
	return s, nil
}

// LoadZone returns a time zone from the IANA database. It rejects names that exist only on some machines, such as
// localtime and right/UTC.
func LoadZone(name string) (*time.Location, error) {
	zone, err := time.LoadLocation(name)
	isPortableName, _ := regexp.MatchString(`^([A-Z][\w+-]*(/[A-Z][\w+-]*)*)?$`, name) // The pattern is valid, so there is no error.
	if err != nil || !isPortableName || name == "Local" {
		return nil, fmt.Errorf("zone %.64q is not a time zone: write a name such as Europe/Berlin, America/New_York or UTC", name)
	}
	return zone, nil
}

// parseWords sets spec or interval from the words of an expression. Its errors complete a sentence that begins with the
// expression.
func (s *Schedule) parseWords(words []string) error {
	switch {
	case len(words) > 0 && strings.Contains(words[0], "TZ="):
		return errors.New("names a time zone: use the zone setting instead")
	case len(words) > 0 && words[0] == "@every":
		s.interval, _ = time.ParseDuration(strings.Join(words[1:], " ")) // On error the result is 0, which is rejected below.
		if s.interval <= 0 || s.interval > day || s.interval%time.Second != 0 {
			return errors.New("needs whole seconds from 1s to 24h, as in @every 90s")
		}
		return nil
	case len(words) == 5:
		words[4] = normalizeSunday(words[4])
	case len(words) != 1 || words[0][0] != '@':
		return errors.New("needs five fields: minute, hour, day, month and weekday, as in '0 3 * * *'")
	}
	parsed, err := robfig.ParseStandard(strings.Join(words, " "))
	if err != nil {
		reason, _, _ := strings.Cut(err.Error(), ": strconv.")
		return fmt.Errorf("is not a valid cron expression: %s", reason)
	}
	s.spec = parsed.(*robfig.SpecSchedule) // Only @every gives another type.
	if s.spec.Minute == 0 || s.spec.Hour == 0 || s.nextWallTime(time.Unix(0, 0).UTC()).IsZero() {
		return errors.New("never fires: the calendar has no such time")
	}
	return nil
}

// normalizeSunday rewrites weekday 7 as 0. crontab accepts both for Sunday, but the library accepts only 0.
func normalizeSunday(weekdays string) string {
	parts := strings.Split(weekdays, ",")
	for i, part := range parts {
		if from, ok := strings.CutSuffix(part, "-7"); ok {
			parts[i] = from + "-6,0"
		} else if part == "7" {
			parts[i] = "0"
		}
	}
	return strings.Join(parts, ",")
}

// Next returns the first firing time that is later than after.
func (s Schedule) Next(after time.Time) (next time.Time) {
	if s.interval > 0 {
		return after.Truncate(s.interval).Add(s.interval)
	}
	// Convert after to a wall time. If the clocks are set back within the next day, wall times that have already passed will
	// occur again. Use the smaller of the two UTC offsets, so that the search includes those times.
	wall := after.UTC().Add(min(s.utcOffset(after), s.utcOffset(after.Add(day))))
	for {
		wall = s.nextWallTime(wall)
		first, last := s.resolveWallTime(wall)
		switch {
		case first.After(after) && (next.IsZero() || first.Before(next)):
			return first
		case first.After(after):
			return next
		case last.After(after) && next.IsZero() && s.spec.Hour&allHoursMask == allHoursMask:
			// The first occurrence of this repeated wall time has passed. Remember the second, but keep searching: the first
			// occurrence of a later wall time may come before it.
			next = last
		}
	}
}

// Latest returns the last firing time that is not after now. It searches from pastFiring, which must be a firing time
// that has already passed. Latest bisects the interval, so it does not visit every firing time in between.
func (s Schedule) Latest(pastFiring, now time.Time) time.Time {
	for step := now.Sub(pastFiring); step >= time.Second/2; {
		if later := s.Next(pastFiring.Add(step)); later.After(now) {
			step /= 2
		} else {
			pastFiring = later
		}
	}
	return pastFiring
}

// nextWallTime returns the next wall-clock time that matches spec, or the zero time if there is none.
func (s Schedule) nextWallTime(wall time.Time) time.Time {
	if next := s.spec.Next(wall); !next.IsZero() {
		return next
	}
	return s.spec.Next(wall.AddDate(4, 0, 0)) // The library searches five years ahead, but leap days can be eight apart.
}

// resolveWallTime returns the first and the last instant at which the zone's clocks show wall. These differ only if the
// clocks are set back. If the clocks skip wall, both results are the moment of the change.
func (s Schedule) resolveWallTime(wall time.Time) (first, last time.Time) {
	offsetBefore, offsetAfter := s.utcOffset(wall.Add(-day)), s.utcOffset(wall.Add(day))
	first, last = wall.Add(-offsetBefore), wall.Add(-offsetAfter)
	switch validBefore, validAfter := s.utcOffset(first) == offsetBefore, s.utcOffset(last) == offsetAfter; {
	case validBefore && validAfter:
		return first, last
	case validBefore:
		return first, first
	case validAfter:
		return last, last
	}
	change, _ := first.In(s.zone).ZoneBounds()
	return change.UTC(), change.UTC()
}

func (s Schedule) utcOffset(instant time.Time) time.Duration {
	_, seconds := instant.In(s.zone).Zone()
	return time.Duration(seconds) * time.Second
}
