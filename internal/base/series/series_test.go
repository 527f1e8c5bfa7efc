package series

import (
	"testing"
	"time"
)

func TestSeries(t *testing.T) {
	begins := time.Date(2026, 3, 2, 0, 30, 0, 0, time.FixedZone("", 3600)) // It is still March 1 in UTC.
	for _, test := range []struct {
		s         Series
		path, dir string
		lasts     time.Duration
		refused   bool
	}{
		{Series{"/o/{date}/p-{n}.gz", 9, 20 * time.Minute}, "/o/2026-03-01/p-00000007.gz", "/o", 10 * time.Minute, false},
		{Series{"{x}{date}.txt", 0, 0}, "{x}2026-03-01.txt", ".", 30 * time.Minute, false},
		{Series{"/{n}", 9, 0}, "/00000007", "/", 0, false},
		{Series{"o/{date}", 0, day}, "o/2026-03-01", "o", 30 * time.Minute, false},
		{s: Series{"o/{date}", 0, time.Hour}, refused: true},
		{s: Series{"o/{date}", 9, 0}, refused: true},
		{s: Series{"o/{node}", 0, day}, refused: true},
	} {
		s := test.s
		if err := s.Check(); (err != nil) != test.refused {
			t.Errorf("%+v: %v", s, err)
		}
		if test.refused {
			continue
		}
		dir, _ := s.Split()
		path, end := s.Path(begins, 7), s.End(begins)
		if path != test.path || dir != test.dir || max(end.Sub(begins), 0) != test.lasts {
			t.Errorf("%+v: %s in %s until %v", s, path, dir, end)
		}
		if matches := Matcher(s.Name); !matches(path) || matches(path+"x") {
			t.Errorf("%+v does not match just %s", s, path)
		}
	}
}
