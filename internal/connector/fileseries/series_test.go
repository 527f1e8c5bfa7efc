package fileseries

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
		{Series{Name: "/o/{date}/p-{n}.gz", Size: 9, Every: 20 * time.Minute}, "/o/2026-03-01/p-00000007.gz", "/o", 10 * time.Minute, false},
		{Series{Name: "{x}{date}.txt"}, "{x}2026-03-01.txt", ".", 30 * time.Minute, false},
		{Series{Name: "/{n}", Size: 9}, "/00000007", "/", 0, false},
		{Series{Name: "o/{date}", Every: day}, "o/2026-03-01", "o", 30 * time.Minute, false},
		{s: Series{Name: "o/{date}", Every: time.Hour}, refused: true},
		{s: Series{Name: "o/{date}", Size: 9}, refused: true},
		{s: Series{Name: "o/{node}", Every: day}, refused: true},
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
