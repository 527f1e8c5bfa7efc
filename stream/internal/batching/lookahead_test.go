package batching

import (
	"testing"
	"time"

	"weir/internal/record/takeover"
)

func TestLookahead(t *testing.T) {
	const ms = time.Millisecond
	two, batches := takeover.Slots{Calls: 2}, takeover.Slots{Calls: 2, BatchLines: 512}
	for name, c := range map[string]struct {
		slots       takeover.Slots
		blockLines  int
		took        time.Duration
		busyAtStart int
		want        int
	}{
		"before the first call":        {slots: two, want: 2},
		"long calls":                   {slots: two, took: 200 * ms, busyAtStart: 2, want: 2},
		"short calls":                  {slots: two, took: 10 * ms, busyAtStart: 2, want: 22},
		"short calls that have queued": {slots: two, took: 110 * ms, busyAtStart: 22, want: 22},
		"a distant cache":              {slots: takeover.Slots{Calls: 2, CacheTime: 100 * ms}, took: 300 * ms, busyAtStart: 1, want: 4},
		"batches":                      {slots: batches, took: time.Second, busyAtStart: 1, want: 1024},
		"a short batch in progress":    {slots: takeover.Slots{Calls: 2, BatchLines: 512, UnusedLines: 500}, want: 524},
		"batches of large blocks":      {slots: batches, blockLines: 10_000, want: 4},
	} {
		l := Lookahead{BlockLines: c.blockLines}
		if c.took > 0 {
			l.RecordCall(c.slots, c.took, c.busyAtStart)
		}
		got := 0
		for !l.IsFull(c.slots, got) {
			got++
		}
		if got != c.want {
			t.Errorf("%s: the handler gets %d records, want %d", name, got, c.want)
		}
	}
}
