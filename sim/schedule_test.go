package sim

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
)

// The times 50 s and 80 s are missed: a run is still going on, and all nodes are down.
func TestSchedule(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := Run(Config{Scenario: builtin(t, "schedule"), Seed: 1})
	allAcked(t, r)
	var due []int64
	for _, run := range r.Runs[:min(9, len(r.Runs))] {
		due = append(due, run.DueMS/1000%3600)
		if run.State != api.RunDone {
			t.Errorf("%+v", run)
		}
	}
	if want := []int64{10, 20, 30, 40, 60, 70, 90, 100, 110}; !slices.Equal(due, want) {
		t.Errorf("runs for the seconds %v, want %v", due, want)
	}
}

// scheduleInChaos has a run every minute, and the network and the random faults of LevelHigh for the whole length.
func scheduleInChaos(t *testing.T, seed uint64, length time.Duration) Scenario {
	r, h := rand.New(rand.NewPCG(seed, 0)), hardnesses[LevelHigh]
	head := "schedule * * * * *\ndisks\nnodes 5\nbare 1\nrole sink nodes 1\nrate 1\nlength " + length.String() + "\n"
	s := parsed(t, "chaos", head+h.drawNetwork(r), Shape{})
	faults := slices.Concat(chaosFaults, diskNodeFaults, storeFaults, []string{"restart random tap"})
	faults = slices.DeleteFunc(faults, func(f string) bool { return strings.HasPrefix(f, verbReplace) }) // Few runs would find any input.
	for line := range strings.Lines(h.drawFaults(r, faults, length)) {                                   // Hours of them are more than one text may have.
		s.steps = append(s.steps, parsed(t, "chaos", head+line, Shape{}).steps...)
	}
	return s
}

func TestScheduleInChaos(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	t.Parallel()
	length := tier.Size(4*time.Minute, 6*time.Hour)
	r := Run(Config{Scenario: scheduleInChaos(t, 1, length), Seed: 1})
	held(t, r)
	var done, long int
	for _, run := range r.Runs {
		if run.State == api.RunDone {
			done++
		}
		if run.EndedMS-run.StartedMS > time.Minute.Milliseconds() {
			long++
		}
	}
	t.Logf("%v in %v: %d runs, %d done, %d longer than a minute; %d faults, %d changes of leader, %d records acked",
		r.Virtual, r.Real, len(r.Runs), done, long, len(r.Timeline.Faults), r.LeaderChanges, r.Acked)
	if done < int(length/time.Minute)/4 {
		t.Error("too few runs are done to show anything")
	}
}

// Each check finds what it is for. The leader is watched from 130 s to 140 s.
func TestRunWatch(t *testing.T) {
	type seconds struct{ due, start, end int64 }
	for name, c := range map[string]struct {
		runs             []seconds
		left, rule       string
		paused, noQuorum bool
	}{
		"in time":     {runs: []seconds{{60, 60, 61}, {120, 120, 121}}},
		"no quorum":   {runs: []seconds{{60, 60, 61}}, noQuorum: true},
		"paused":      {runs: []seconds{{60, 60, 61}}, paused: true},
		"twice":       {runs: []seconds{{120, 120, 121}, {120, 122, 123}}, rule: "I26"},
		"early":       {runs: []seconds{{120, 119, 121}}, rule: "I26"},
		"not due":     {runs: []seconds{{121, 121, 122}}, rule: "I26"},
		"not latest":  {runs: []seconds{{60, 121, 122}, {120, 122, 123}}, rule: "I26"},
		"overlap":     {runs: []seconds{{60, 60, 125}, {120, 120, 126}}, rule: "I27"},
		"skipped":     {runs: []seconds{{60, 60, 61}}, rule: "I28"},
		"never armed": {rule: "I28"},
		"incomplete":  {runs: []seconds{{120, 120, 121}}, left: "source/1", rule: "I29"},
		"endless":     {runs: []seconds{{60, 60, 0}}, rule: "I29"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, _ := newRunWatch("* * * * *", func(time.Time) string { return c.left })
			ms := func(second int64) int64 { return w.began.UnixMilli() + 1000*second }
			var s api.Schedule
			for i, r := range c.runs {
				run := api.Run{Number: uint64(i + 1), State: api.RunRunning, DueMS: ms(r.due), StartedMS: ms(r.start)}
				if r.end > 0 {
					run.State, run.EndedMS = api.RunDone, ms(r.end)
				}
				s.Runs = slices.Insert(s.Runs, 0, run)
			}
			time.Sleep(130 * time.Second)
			for range 10 {
				w.see([]node.View{{Leads: true, Quorum: !c.noQuorum, Term: 1, Schedules: map[string]api.Schedule{"p": s}}}, c.paused)
				time.Sleep(time.Second)
			}
			var res Result
			w.conclude(&res, 2*time.Minute, true)
			rules := ""
			for _, v := range res.Violations {
				rules += v.Rule
			}
			if rules != c.rule {
				t.Errorf("%s: %v, want %q", name, res.Violations, c.rule)
			}
		})
	}
}

func TestScheduleRefused(t *testing.T) {
	for text, want := range map[string]string{
		"schedule":                                    "needs five fields",
		"schedule @hourly":                            "add a line \"disks\"",
		"schedule @hourly\ndisks\nat 5s rerun":        "line 3: rerun cannot",
		"schedule @hourly\ndisks\nrole source live 1": "taps that end",
	} {
		if _, err := ParseScenario("s", text, Shape{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}
