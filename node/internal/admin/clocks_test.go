package admin

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"weir/node/internal/report"
	"weir/topology"
)

func TestWrongClockIsLoggedOnce(t *testing.T) {
	for want, offsets := range map[string]map[topology.NodeID]time.Duration{
		"peer=c offset=2m0s":       {"self": 0, "b": -time.Minute, "c": 2 * time.Minute},
		"peer=self offset=-1h0m0s": {"self": 0, "b": time.Hour, "c": time.Hour},
		"peer=b offset=1h0m0s":     {"self": 0, "b": time.Hour},
		"peer=b offset=-1h0m0s":    {"self": 0, "b": -time.Hour},
	} {
		reports, now := map[topology.NodeID]report.Node{"older release": {}}, time.Now()
		for id, offset := range offsets {
			reports[id] = report.Node{ClockMS: now.Add(offset).UnixMilli()}
		}
		var out strings.Builder
		l := failureLogger{log: slog.New(slog.NewTextHandler(&out, nil))}
		l.logWrongClocks(reports)
		l.logWrongClocks(reports)
		if got := out.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, want) {
			t.Errorf("the offsets %v are logged as %q, want one line with %q", offsets, got, want)
		}
	}
}
