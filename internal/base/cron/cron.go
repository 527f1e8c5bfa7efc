// Package cron says when a cron line is due in a time zone. It is pure.
//
// When clocks change, it does what Vixie cron does. The times that are skipped are due once, at the change. A time that is repeated is
// due the first time only, unless the line names every hour.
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
	// lineBytesMax is enough to list each value of each field.
	lineBytesMax = 512
	day          = 24 * time.Hour
	allHours     = 1<<24 - 1
)

// Schedule are the due times of a line.
type Schedule struct {
	fields *robfig.SpecSchedule // It gets wall-clock times as if they were UTC, since it would drop skipped times.
	every  time.Duration        // It is set in place of fields.
	zone   *time.Location
}

// Parse reads five fields, a word such as @daily, or @every with a duration. The zone "" is UTC.
func Parse(line, zone string) (Schedule, error) {
	location, err := LoadZone(zone)
	if err != nil {
		return Schedule{}, err
	}
	if len(line) > lineBytesMax {
		return Schedule{}, fmt.Errorf("schedule has %d bytes, it can have %d", len(line), lineBytesMax)
	}
	t := Schedule{zone: location}
	if err := t.read(strings.Fields(line)); err != nil {
		return Schedule{}, fmt.Errorf("schedule %q %w", line, err)
	}
	return t, nil
}

// LoadZone returns a zone of the IANA database. It refuses names that only some machines have, such as localtime and right/UTC.
func LoadZone(name string) (*time.Location, error) {
	zone, err := time.LoadLocation(name)
	named, _ := regexp.MatchString(`^([A-Z][\w+-]*(/[A-Z][\w+-]*)*)?$`, name) // The pattern is valid.
	if err != nil || !named || name == "Local" {
		return nil, fmt.Errorf("zone %.64q is no time zone: write a name such as Europe/Berlin, America/New_York or UTC", name)
	}
	return zone, nil
}

func (t *Schedule) read(words []string) error {
	switch {
	case len(words) > 0 && strings.Contains(words[0], "TZ="):
		return errors.New("names a time zone: give that in the key zone")
	case len(words) > 0 && words[0] == "@every":
		t.every, _ = time.ParseDuration(strings.Join(words[1:], " ")) // An error gives 0.
		if t.every <= 0 || t.every > day || t.every%time.Second != 0 {
			return errors.New("needs whole seconds from 1s to 24h, as in @every 90s")
		}
		return nil
	case len(words) == 5:
		words[4] = withSundayZero(words[4])
	case len(words) != 1 || words[0][0] != '@':
		return errors.New("needs five fields: minute, hour, day, month and weekday, as in '0 3 * * *'")
	}
	parsed, err := robfig.ParseStandard(strings.Join(words, " "))
	if err != nil {
		why, _, _ := strings.Cut(err.Error(), ": strconv.")
		return fmt.Errorf("is no cron line: %s", why)
	}
	t.fields = parsed.(*robfig.SpecSchedule) // Only @every gives another type.
	if t.fields.Minute == 0 || t.fields.Hour == 0 || t.nextWall(time.Unix(0, 0).UTC()).IsZero() {
		return errors.New("never fires: the calendar has no such time")
	}
	return nil
}

// withSundayZero rewrites the weekday 7, which crontabs have and the parser lacks.
func withSundayZero(weekdays string) string {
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

// Next returns the first due time after a time.
func (t Schedule) Next(after time.Time) (next time.Time) {
	if t.every > 0 {
		return after.Truncate(t.every).Add(t.every)
	}
	// Around a change, a later wall-clock time may be an earlier instant.
	wall := after.UTC().Add(min(t.offset(after), t.offset(after.Add(day))))
	for {
		wall = t.nextWall(wall)
		first, last := t.instants(wall)
		switch {
		case first.After(after) && (next.IsZero() || first.Before(next)):
			return first
		case first.After(after):
			return next
		case last.After(after) && next.IsZero() && t.fields.Hour&allHours == allHours:
			next = last
		}
	}
}

// Latest returns the last due time up to now. due is one that has passed.
func (t Schedule) Latest(due, now time.Time) time.Time {
	for step := now.Sub(due); step >= time.Second/2; {
		if later := t.Next(due.Add(step)); later.After(now) {
			step /= 2
		} else {
			due = later
		}
	}
	return due
}

// nextWall returns the next wall-clock time that fits the fields, or zero.
func (t Schedule) nextWall(wall time.Time) time.Time {
	if next := t.fields.Next(wall); !next.IsZero() {
		return next
	}
	return t.fields.Next(wall.AddDate(4, 0, 0)) // The parser looks five years ahead, and leap days can be eight apart.
}

// instants returns when the clocks show a time first and last. If they skip it, both are the moment of the change.
func (t Schedule) instants(wall time.Time) (first, last time.Time) {
	before, after := t.offset(wall.Add(-day)), t.offset(wall.Add(day))
	first, last = wall.Add(-before), wall.Add(-after)
	switch early, late := t.offset(first) == before, t.offset(last) == after; {
	case early && late:
		return first, last
	case early:
		return first, first
	case late:
		return last, last
	}
	change, _ := first.In(t.zone).ZoneBounds()
	return change.UTC(), change.UTC()
}

func (t Schedule) offset(at time.Time) time.Duration {
	_, seconds := at.In(t.zone).Zone()
	return time.Duration(seconds) * time.Second
}
