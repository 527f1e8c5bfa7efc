package orchestrator

import (
	"testing"
	"time"

	"weir/consensus/state"
)

func TestDueCommand(t *testing.T) {
	const minute = 60_000
	running := []state.Run{{State: state.RunRunning}}
	for name, tt := range map[string]struct {
		p         state.Pipeline
		due, next int64 // next is 0 if no command is expected
	}{
		"new":     {state.Pipeline{}, 0, 10 * minute},
		"early":   {state.Pipeline{Runs: state.Runs{NextMS: 10 * minute}}, 0, 0},
		"due":     {state.Pipeline{Runs: state.Runs{NextMS: 9 * minute}}, 9 * minute, 10 * minute},
		"missed":  {state.Pipeline{Runs: state.Runs{NextMS: minute}}, 9 * minute, 10 * minute},
		"paused":  {state.Pipeline{Runs: state.Runs{NextMS: minute}, Paused: true}, 0, 0},
		"running": {state.Pipeline{Runs: state.Runs{NextMS: minute, Last: running}}, 0, 0},
	} {
		tt.p.Schedule.Cron = "* * * * *"
		c, due := dueCommand(tt.p, time.UnixMilli(10*minute-1))
		if due != (tt.next != 0) || due && (c.Run.DueMS != tt.due || c.Run.NextMS != tt.next) {
			t.Errorf("%s: the command has %+v", name, c.Run)
		}
	}
}

func TestScheduleAfterWrongClock(t *testing.T) {
	hour := func(n int) int64 { return time.Date(2030, 1, 1, n, 0, 0, 0, time.UTC).UnixMilli() }
	for name, tt := range map[string]struct {
		cron                    string
		lastRun, next, wantNext int64 // wantNext is 0 if no command is expected
	}{
		"hours ahead":                {"@hourly", hour(23), hour(24), 0},
		"over a day ahead":           {"@hourly", hour(25), hour(26), hour(1)},
		"ahead before the first run": {"@hourly", 0, hour(26_000), hour(1)},
		"already corrected":          {"@hourly", hour(26_000), hour(1), 0},
		"a long period":              {"@monthly", hour(0), hour(31 * 24), 0},
	} {
		p := state.Pipeline{Runs: state.Runs{NextMS: tt.next, Last: []state.Run{{StartedMS: tt.lastRun}}}}
		p.Schedule.Cron, p.Schedule.Zone = tt.cron, "UTC"
		c, due := dueCommand(p, time.UnixMilli(hour(0)+1))
		if due != (tt.wantNext != 0) || due && (c.Run.DueMS != 0 || c.Run.NextMS != tt.wantNext) {
			t.Errorf("%s: the command has %+v, want the next time %d", name, c.Run, tt.wantNext)
		}
	}
}

// A node that booted with an old date has moved the next time back. The clock is right again now.
func TestScheduleSkipsDueTimeInHistory(t *testing.T) {
	day := func(n int) int64 { return time.Date(2030, 1, n, 0, 0, 0, 0, time.UTC).UnixMilli() }
	history := []state.Run{{DueMS: day(20), State: state.RunDone}, {DueMS: day(1), State: state.RunDone}}
	p := state.Pipeline{Runs: state.Runs{NextMS: day(2), Last: history}}
	p.Schedule.Cron, p.Schedule.Zone = "@daily", "UTC"
	for today, wantDue := range map[int]int64{20: 0, 21: day(21)} {
		c, due := dueCommand(p, time.UnixMilli(day(today)+1))
		if !due || c.Run.DueMS != wantDue || c.Run.NextMS != day(today+1) {
			t.Errorf("day %d: the command has %+v, want the due time %d, and then the next day", today, c.Run, wantDue)
		}
	}
}
