package fileseries

import (
	"cmp"
	"log/slog"
	"sync"
	"time"

	"weir/internal/base/timeparse"
)

// Zone is the time zone of the dates in a sink's names. The zero value is UTC. It is safe for concurrent use.
type Zone struct {
	location *time.Location
	warning  *zoneWarning // It is nil if the user has chosen the zone. A pointer keeps the configs of sinks comparable.
}

// zoneWarning says once that a line's own date is not the one in its name.
type zoneWarning struct {
	log  *slog.Logger
	role string
	once sync.Once
}

func (w *zoneWarning) give(at time.Time) {
	w.once.Do(func() {
		w.log.Warn("the dates in a sink's names are in UTC, and differ from those in its lines: give the sink a zone, or zone: UTC if that is meant",
			"role", w.role, "line_time", at.Format(time.RFC3339))
	})
}

// NewZone returns the zone of a name that has been checked. Without a name it is UTC, and warns once if that moves a line to another date.
// The warning names the role. log may be nil.
func NewZone(name, role string, log *slog.Logger) Zone {
	if name != "" || log == nil {
		location, _ := time.LoadLocation(name) // An error gives nil.
		return Zone{location: location}
	}
	return Zone{warning: &zoneWarning{log: log, role: role}}
}

func (z Zone) get() *time.Location { return cmp.Or(z.location, time.UTC) }

// periodEnd returns when the period of the zone's clocks ends that a time is in.
func (z Zone) periodEnd(t time.Time, every time.Duration) time.Time {
	return timeparse.PeriodEnd(t, every, z.get())
}

// hourOf returns the span of Unix time around t in which the zone's clocks show the same hour.
func (z Zone) hourOf(t time.Time) (from, until int64) {
	t = t.In(z.get())
	from = t.Unix() - int64(60*t.Minute()+t.Second())
	until = from + int64(time.Hour/time.Second)
	began, ends := t.ZoneBounds() // Some zones change within an hour.
	if !began.IsZero() && !began.After(t) {
		from = max(from, began.Unix())
	}
	if ends.After(t) {
		until = min(until, ends.Unix())
	}
	return from, until
}
