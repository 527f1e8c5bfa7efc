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
	"weir/sim/internal/check"
)

// The scenario misses two due times: at 50 s the previous run has not finished, and at 80 s all nodes are down.
func TestScheduleSkipsMissedTimes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := Run(Config{Scenario: mustBuiltin(t, "schedule"), Seed: 1})
	checkAllAcked(t, r)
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

// scheduledChaosScenario returns a scenario that runs the pipeline every minute, with the network and the random faults
// of LevelHigh throughout.
func scheduledChaosScenario(t *testing.T, seed uint64, length time.Duration) Scenario {
	r, profile := rand.New(rand.NewPCG(seed, 0)), chaosProfiles[LevelHigh]
	head := "schedule * * * * *\ndisks\nnodes 5\nbare 1\nrole sink nodes 1\nrate 1\nlength " + length.String() + "\n"
	s := mustParse(t, "chaos", head+profile.generateNetworkFaults(r), Shape{})
	faults := slices.Concat(commonFaults, durableNodeFaults, storageFaults, []string{"restart random tap"})
	// Leave out "replace", because few runs would then find any input.
	faults = slices.DeleteFunc(faults, func(f string) bool { return strings.HasPrefix(f, verbReplace) }) // With replaced inputs, few runs would find any records.
	// Parse the faults one by one, because hours of them exceed the size limit of a scenario.
	for line := range strings.Lines(profile.generateFaults(r, faults, length)) { // Parsed line by line, since hours of faults exceed the size limit.
		s.steps = append(s.steps, mustParse(t, "chaos", head+line, Shape{}).steps...)
	}
	return s
}

func TestScheduleInChaos(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	t.Parallel()
	length := tier.Size(4*time.Minute, 6*time.Hour)
	r := Run(Config{Scenario: scheduledChaosScenario(t, 1, length), Seed: 1})
	checkHeld(t, r)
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

// Each case violates one property, or none. The checker observes the leader from 130 s to 140 s.
func TestScheduleCheckerFindsViolations(t *testing.T) {
	type seconds struct{ due, start, end int64 }
	for name, c := range map[string]struct {
		runs             []seconds
		unacked, rule    string
		paused, noQuorum bool
	}{
		"in time":     {runs: []seconds{{60, 60, 61}, {120, 120, 121}}},
		"no quorum":   {runs: []seconds{{60, 60, 61}}, noQuorum: true},
		"paused":      {runs: []seconds{{60, 60, 61}}, paused: true},
		"twice":       {runs: []seconds{{120, 120, 121}, {120, 122, 123}}, rule: "I36"},
		"early":       {runs: []seconds{{120, 119, 121}}, rule: "I36"},
		"not due":     {runs: []seconds{{121, 121, 122}}, rule: "I36"},
		"not latest":  {runs: []seconds{{60, 121, 122}, {120, 122, 123}}, rule: "I36"},
		"overlap":     {runs: []seconds{{60, 60, 125}, {120, 120, 126}}, rule: "I27"},
		"skipped":     {runs: []seconds{{60, 60, 61}}, rule: "I28"},
		"never armed": {rule: "I28"},
		"incomplete":  {runs: []seconds{{120, 120, 121}}, unacked: "source/1", rule: "I29"},
		"endless":     {runs: []seconds{{60, 60, 0}}, rule: "I29"},
	} {
		synctest.Test(t, func(t *testing.T) {
			checker, _ := newScheduleChecker("* * * * *", func(time.Time) string { return c.unacked })
			ms := func(second int64) int64 { return checker.startedAt.UnixMilli() + 1000*second }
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
				checker.observe([]node.View{{Leads: true, Quorum: !c.noQuorum, Term: 1, Schedules: map[string]api.Schedule{"p": s}}}, c.paused, check.Conditions{})
				time.Sleep(time.Second)
			}
			var res Result
			checker.finish(&res, 2*time.Minute, true)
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

func TestScheduleStatementErrors(t *testing.T) {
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
