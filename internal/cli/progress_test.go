package cli

import (
	"testing"
	"time"

	"weir/node/api"
)

func TestProgressLine(t *testing.T) {
	st := sampleStatus()
	running := runProgress{Pipeline: findPipeline(st, "gosrc"), Status: st, Nodes: 8, PerSecond: 310_400.7, Took: 4200 * time.Millisecond}
	waiting := runProgress{Pipeline: findPipeline(st, "other"), Nodes: 8, Took: time.Second}
	stuck, idle, leaderless := waiting, waiting, running
	stuck.RecordsIn, idle.State, leaderless.Status = 1, "running", api.Status{}
	sized := running
	sized.Total, sized.BytesIn = 1000, 250
	acked, unbounded := sized, running
	acked.Input = api.Lag{Unit: "bytes", Behind: 801, Total: 1000, CatchUpSeconds: 90}
	unbounded.Input = api.Lag{Unit: "entries", Behind: 5000, Far: true}
	starting := runProgress{Pipeline: api.Pipeline{Name: "p"}, Nodes: 1}
	for _, tt := range []struct {
		p     runProgress
		width int
		want  string
	}{
		{running, 96, "gosrc  2,853,112 lines in  223,980 out  4s  310,401 lines/s  buffered 8.3 MiB  leader names-2"},
		{sized, 100, "gosrc  2,853,112 lines in  223,980 out  4s  25 % read, 13s left  310,401 lines/s  buffered 8.3 MiB"},
		{acked, 70, "gosrc  2,853,112 lines in  223,980 out  4s  19 % done, 1m30s left"},
		{unbounded, 70, "gosrc  2,853,112 lines in  223,980 out  4s  5,000 entries behind"},
		{running, 85, "gosrc  2,853,112 lines in  223,980 out  4s  310,401 lines/s  buffered 8.3 MiB"},
		{running, 45, "gosrc  2,853,112 lines in  223,980 out  4s"},
		{running, 10, "gosrc"},
		{leaderless, 96, "gosrc  2,853,112 lines in  223,980 out  4s  310,401 lines/s  buffered 0 B  leader none"},
		{starting, 79, "p  starting 1 node  0s"},
		{waiting, 79, "other  starting 8 nodes  1s"},
		{idle, 79, "other  nothing read yet on 8 nodes  1s"},
		{stuck, 79, "other is waiting: nobody serves role b"},
	} {
		if got := tt.p.formatLine(tt.width); got != tt.want {
			t.Errorf("in %d characters got %s\nwant %s", tt.width, got, tt.want)
		}
	}
}

func TestNumberFormatting(t *testing.T) {
	for n, want := range map[uint64]string{0: "0", 999: "999", 1000: "1,000", 12345: "12,345", 1234567: "1,234,567"} {
		if got := formatCount(n); got != want {
			t.Errorf("count(%d) = %s, want %s", n, got, want)
		}
	}
	for n, want := range map[int64]string{0: "0 B", 1023: "1023 B", 1024: "1 KiB", 1536: "1.5 KiB", 5 << 20: "5 MiB", 3 << 30: "3 GiB"} {
		if got := api.Size(n); got != want {
			t.Errorf("Size(%d) = %s, want %s", n, got, want)
		}
	}
	for us, want := range map[int64]string{0: "-", 7: "7 µs", 1_200: "1.2 ms", 85_300: "85.3 ms", 1_250_000: "1.25 s"} {
		if got := formatMicros(us); got != want {
			t.Errorf("micros(%d) = %s, want %s", us, got, want)
		}
	}
}

func TestRateCountsFinishedWork(t *testing.T) {
	for name, c := range map[string]struct {
		acked uint64 // in each step
		out   float64
		want  string
	}{
		"all is read, but nothing is done": {want: "0 lines/s"},
		"a filter":                         {acked: 1, want: "50 lines/s"},
		"a block that is not complete":     {out: 15, want: "15 lines/s"},
		"calls that take 3 s":              {out: 1.0 / 3, want: "0.33 lines/s"},
	} {
		var m progressMeter
		for step := range uint64(50) {
			p := api.Pipeline{LinesIn: 1000, LinesOutPerSecond: c.out, Taps: []api.Tap{{Read: 100, Acked: step * c.acked}}}
			m.update(api.Status{}, p, time.Duration(step)*200*time.Millisecond)
		}
		if got := m.Rate(m.PerSecond); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
