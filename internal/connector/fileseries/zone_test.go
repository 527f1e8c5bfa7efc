package fileseries

import (
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestNameExpanderUsesZone(t *testing.T) {
	for zone, pairs := range map[string][]string{ // pairs of a line's time and its expected name
		"Asia/Kolkata":     {`"2026-02-28T18:29:59Z"`, "2026-02-28 23", `"2026-02-28T18:30:00Z"`, "2026-03-01 00", `1772303399`, "2026-02-28 23"},
		"America/New_York": {`"2026-03-01"`, "2026-03-01 00", `"2026-03-01 23:30"`, "2026-03-01 23", `"2026-03-08T07:00:00Z"`, "2026-03-08 03"},
		"Pacific/Chatham":  {`"2026-09-26T13:59:00Z"`, "2026-09-27 02", `"2026-09-26T14:00:00Z"`, "2026-09-27 03", `"2026-09-26T13:58:00Z"`, "2026-09-27 02"},
	} {
		n := NewNameExpander("{date} {hour}", "t", PathAlphabet).WithZone(NewZone(zone, "", nil))
		for ; len(pairs) > 0; pairs = pairs[2:] {
			got, err := n.Name([]byte(`{"t":`+pairs[0]+"}"), time.Now())
			if string(got) != pairs[1] {
				t.Errorf("%s in %s: got %s, %v; want %s", pairs[0], zone, got, err, pairs[1])
			}
		}
	}
}

func TestSeriesUsesZone(t *testing.T) {
	s := Series{Name: "{date}-{n}", Zone: NewZone("Europe/Berlin", "", nil)}
	startAt := time.Date(2026, 3, 28, 23, 30, 0, 0, time.UTC)
	if path, took := s.Path(startAt, 1), s.End(startAt).Sub(startAt); path != "2026-03-29-00000001" || took != 22*time.Hour+30*time.Minute {
		t.Errorf("%s ends after %v", path, took)
	}
}

func TestDefaultZoneWarnsWhenDateDiffers(t *testing.T) {
	for _, c := range []struct {
		name, zone, clock string
		warnings          int
	}{
		{"{date}", "", "00:00:00+08:00", 1},
		{"{date}", "UTC", "00:00:00+08:00", 0},
		{"{date}/{hour}", "", "12:00:00+08:00", 0},
		{"{year}-{month}", "", "00:00:00+08:00", 0},
		{"{date}", "", "00:00:00Z", 0},
	} {
		var log strings.Builder
		n := NewNameExpander(c.name, "t", PathAlphabet).WithZone(NewZone(c.zone, "out", slog.New(slog.NewTextHandler(&log, nil))))
		for _, date := range []string{"2026-03-02", "2026-03-03"} {
			if _, err := n.Name([]byte(`{"t":"`+date+"T"+c.clock+`"}`), time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		if strings.Count(log.String(), "\n") != c.warnings {
			t.Errorf("%+v: got %q", c, log.String())
		}
	}
}
