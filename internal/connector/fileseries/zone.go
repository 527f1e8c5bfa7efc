package fileseries

import (
	"cmp"
	"log/slog"
	"sync"
	"time"

	"weir/internal/base/timeparse"
)

// Zone is the time zone for the dates and hours in the names of the files or objects that a sink writes. The zero value
// is UTC. A Zone is safe for concurrent use.
type Zone struct {
	location *time.Location
	// warning is nil if the user chose the zone. It is a pointer, so that the sink configs that contain a Zone can be
	// compared with ==.
	warning *zoneWarning
}

// zoneWarning warns once about a surprise of the default zone, UTC: a line whose timestamp is in another zone can go
// to a file that is named after a different date than the line shows.
type zoneWarning struct {
	log  *slog.Logger
	role string
	once sync.Once
}

func (w *zoneWarning) logOnce(lineTime time.Time) {
	w.once.Do(func() {
		w.log.Warn("the dates in a sink's names are in UTC, and differ from those in its lines: give the sink a zone, or zone: UTC if that is meant",
			"role", w.role, "line_time", lineTime.Format(time.RFC3339))
	})
}

// NewZone returns the zone with the given IANA name, which must already have been validated. An empty name means UTC,
// with a one-time warning that names the role if UTC moves a line to another date. log may be nil.
func NewZone(name, role string, log *slog.Logger) Zone {
	if name != "" || log == nil {
		location, _ := time.LoadLocation(name) // On error, location is nil, which means UTC.
		return Zone{location: location}
	}
	return Zone{warning: &zoneWarning{log: log, role: role}}
}

func (z Zone) locationOrUTC() *time.Location { return cmp.Or(z.location, time.UTC) }

// periodEnd returns the end of the period that contains t. Periods have the given length, and are aligned to the zone's
// wall clock.
func (z Zone) periodEnd(t time.Time, length time.Duration) time.Time {
	return timeparse.PeriodEnd(t, length, z.locationOrUTC())
}

// hourBounds returns the half-open range of Unix seconds around t during which the zone's wall clock shows the same
// hour.
func (z Zone) hourBounds(t time.Time) (from, until int64) {
	t = t.In(z.locationOrUTC())
	from = t.Unix() - int64(60*t.Minute()+t.Second())
	until = from + int64(time.Hour/time.Second)
	zoneStart, zoneEnd := t.ZoneBounds() // Some zones change their offset in the middle of an hour.
	if !zoneStart.IsZero() && !zoneStart.After(t) {
		from = max(from, zoneStart.Unix())
	}
	if zoneEnd.After(t) {
		until = min(until, zoneEnd.Unix())
	}
	return from, until
}
