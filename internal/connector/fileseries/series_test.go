package fileseries

import (
	"testing"
	"time"
)

func TestSeriesPathsAndEndTimes(t *testing.T) {
	startAt := time.Date(2026, 3, 2, 0, 30, 0, 0, time.FixedZone("", 3600)) // In UTC, the date is still March 1.
	for _, test := range []struct {
		s         Series
		path, dir string
		duration  time.Duration
		invalid   bool
	}{
		{Series{Name: "/o/{date}/p-{n}.gz", Size: 9, Every: 20 * time.Minute}, "/o/2026-03-01/p-00000007.gz", "/o", 10 * time.Minute, false},
		{Series{Name: "{x}{date}.txt"}, "{x}2026-03-01.txt", ".", 30 * time.Minute, false},
		{Series{Name: "/{n}", Size: 9}, "/00000007", "/", 0, false},
		{Series{Name: "o/{date}", Every: day}, "o/2026-03-01", "o", 30 * time.Minute, false},
		{s: Series{Name: "o/{date}", Every: time.Hour}, invalid: true},
		{s: Series{Name: "o/{date}", Size: 9}, invalid: true},
		{s: Series{Name: "o/{node}", Every: day}, invalid: true},
	} {
		s := test.s
		if err := s.Check(); (err != nil) != test.invalid {
			t.Errorf("%+v: %v", s, err)
		}
		if test.invalid {
			continue
		}
		dir, _ := s.Split()
		path, end := s.Path(startAt, 7), s.End(startAt)
		if path != test.path || dir != test.dir || max(end.Sub(startAt), 0) != test.duration {
			t.Errorf("%+v: %s in %s until %v", s, path, dir, end)
		}
		if matches := Matcher(s.Name); !matches(path) || matches(path+"x") {
			t.Errorf("%+v does not match just %s", s, path)
		}
	}
}
