package cli

import (
	"strings"
	"testing"
	"time"

	"weir/node/api"
)

func TestStatusNamesWrongClocks(t *testing.T) {
	var b strings.Builder
	writeWrongClocks(&b, []api.Node{{ID: "a"}, {ID: "b", ClockOffsetMS: -90_000}})
	if got, want := b.String(), "the clock of b is 1m30s behind the others: synchronize it\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for ahead, want := range map[time.Duration]bool{time.Minute: false, time.Hour: true} {
		b.Reset()
		writeSchedule(&b, api.Pipeline{Schedule: &api.Schedule{Runs: []api.Run{{StartedMS: time.Now().Add(ahead).UnixMilli()}}}})
		if strings.Contains(b.String(), "clock was wrong") != want {
			t.Errorf("a run %v in the future gives %q, want a wrong clock: %t", ahead, &b, want)
		}
	}
}
