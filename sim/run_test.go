package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/sim/internal/check"
	"weir/sim/internal/timeline"
)

// mustParse parses a scenario, and fails the test on an error.
func mustParse(t testing.TB, name, text string, shape Shape) Scenario {
	t.Helper()
	s, err := ParseScenario(name, text, shape)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// mustBuiltin returns the named embedded scenario.
func mustBuiltin(t testing.TB, name string) Scenario {
	t.Helper()
	text, err := FindBuiltin(name)
	if err != nil {
		t.Fatal(err)
	}
	return mustParse(t, name, text, Shape{})
}

// mustChaos returns the random scenario of a seed.
func mustChaos(t testing.TB, level Level, seed uint64, nodes int) Scenario {
	t.Helper()
	text, err := Chaos(level, seed, nodes)
	if err != nil {
		t.Fatal(err)
	}
	return mustParse(t, "chaos", text, Shape{Nodes: nodes})
}

// checkHeld fails the test unless the run has held all guarantees.
func checkHeld(t testing.TB, r *Result) {
	t.Helper()
	if r.Err != nil {
		t.Errorf("seed %d: %v", r.Seed, r.Err)
	}
	for i := range r.Violations {
		t.Errorf("seed %d: %s", r.Seed, r.History.Story(&r.Violations[i]))
	}
}

// checkAllAcked fails the test unless the run has held all guarantees, and all records were acked.
func checkAllAcked(t testing.TB, r *Result) {
	t.Helper()
	checkHeld(t, r)
	if r.Acked == 0 || r.Acked != r.Read || r.Lost != 0 {
		t.Errorf("seed %d: %d records read, %d acked, %d lost", r.Seed, r.Read, r.Acked, r.Lost)
	}
}

// `weir sim` runs this scenario by default. Its faults start on time, and all guarantees hold.
func TestDefaultScenarioHolds(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := Run(Config{Scenario: mustBuiltin(t, DefaultScenario), Seed: 1})
	checkAllAcked(t, r)
	if r.Nodes != 9 || r.LeaderChanges < 1 || r.Read < 55_000 {
		t.Errorf("%d nodes, %d changes of leader, %d records", r.Nodes, r.LeaderChanges, r.Read)
	}
	tl := &r.Timeline
	var begins []string
	for _, f := range tl.Faults {
		begins = append(begins, f.Step+" at "+timeline.FormatDuration(f.From))
	}
	want := "loss 5% at 0s, kill leader for 10s at 10s, partition random worker random sink | rest for 10s at 20s, " +
		"stall sink for 10s at 35s, kill random worker for 5s at 50s"
	if got := strings.Join(begins, ", "); got != want {
		t.Errorf("faults: %s\nwant: %s", got, want)
	}
	killed := tl.Faults[1].From
	successor := slices.IndexFunc(tl.Elections, func(e timeline.Election) bool { return e.At > killed })
	if successor < 1 {
		t.Fatalf("the leader was killed at %v, and the elections are %+v", killed, tl.Elections)
	}
	if leader := tl.Elections[successor-1].Leader; check.RoleOf(leader) == noRoleName {
		t.Errorf("the killed leader, %s, carries no records", leader)
	}
	if next := tl.Elections[successor].At; next-killed > 3*time.Second {
		t.Errorf("the leader was killed at %v, the next one led at %v", killed, next)
	}
	for _, s := range tl.Samples { // a stalled sink stops the tap
		if s.At > 38*time.Second && s.At < 44*time.Second && s.Acked != tl.Samples[78].Acked {
			t.Errorf("at %v, with all sinks stalled, %d records were acked", s.At, s.Acked)
		}
	}
}

// TestVerbs is a short run with kinds of steps that the default scenario does not have.
func TestVerbs(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := Run(Config{Seed: 2, Scenario: mustParse(t, "verbs", `
nodes 9
rate 300
length 24s
at 4s drain work-1 for 4s
at 6s restart work-2
at 8s add 2 work
at 9s add 1 bare
at 10s freeze source for 1s
at 12s slow worker 5x for 2s
at 14s stall work-3 for 2s
at 16s cut work-2 -> sink for 2s
at 18s bandwidth 64KiB on work-2 for 2s
at 20s mtu 1400 for 2s
at 20s kill work-4
`, Shape{})})
	checkAllAcked(t, r)
	if r.Nodes != 12 {
		t.Errorf("%d nodes at the end, want 12", r.Nodes)
	}
	kinds := make(map[check.EventKind]int)
	for _, e := range r.History.All {
		kinds[e.Kind]++
	}
	kinds[check.EventKilled] -= 11 // the nodes that are killed when the run ends
	if kinds[check.EventStarted] != 14 || kinds[check.EventKilled] != 2 || kinds[check.EventStopped] != 1 || kinds[check.EventFrozen] != 1 || kinds[check.EventThawed] != 1 {
		t.Errorf("started %d, killed %d, stopped %d, frozen %d, thawed %d; want 14, 2, 1, 1, 1", kinds[check.EventStarted],
			kinds[check.EventKilled], kinds[check.EventStopped], kinds[check.EventFrozen], kinds[check.EventThawed])
	}
	if kinds[check.EventFaultBegin] != kinds[check.EventFaultEnd] || kinds[check.EventFaultBegin] == 0 {
		t.Errorf("%d faults begin, %d end", kinds[check.EventFaultBegin], kinds[check.EventFaultEnd])
	}
}

// A scenario also runs in real time, and then takes at least its length.
func TestRunInRealTime(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	s := mustParse(t, "short", "nodes 5\nrate 200\nlength 3s\nat 2s kill leader for 500ms", Shape{})
	r := Run(Config{Scenario: s, Seed: 1, Realtime: true})
	// A busy machine may be too slow for the properties that have a time limit, so violations are not checked.
	if r.Err != nil || r.Lost > 0 || r.Nodes != 5 {
		t.Errorf("%d nodes, %d records lost, err %v", r.Nodes, r.Lost, r.Err)
	}
	if r.Real < 3*time.Second {
		t.Errorf("3 s took %v", r.Real)
	}
}

// A run in which all sinks are dead cannot hold its guarantees, and must report that.
func TestRunFailsWithoutSinks(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	s := mustParse(t, "no sink", "nodes 5\nrate 100\nlength 10s\nat 5s kill random sink\nat 6s kill random sink", Shape{})
	r := Run(Config{Scenario: s, Seed: 1})
	if r.Held() || r.Acked == r.Read {
		t.Errorf("held %v, %d of %d records acked, with all sinks killed for good", r.Held(), r.Acked, r.Read)
	}
}

// Two runs with the same seed have the same faults at the same times, and the same outcome. Another seed has other
// faults.
func TestSeedDeterminesFaults(t *testing.T) {
	tier.In(t, tier.Soak)
	t.Parallel()
	run := func(seed uint64) *Result {
		return Run(Config{Scenario: mustChaos(t, LevelLow, seed, 6), Seed: seed})
	}
	a, b := run(3), run(3)
	if diff, _ := Difference(a, b); diff != "" {
		t.Errorf("one seed, twice: %s", diff)
	}
	if diff, _ := Difference(a, run(4)); diff == "" {
		t.Error("two seeds, no difference")
	}
}

// The main scenarios other than the default hold all guarantees with one seed. The soak tier runs every scenario, and
// also uses a fresh seed.
func TestScenariosHold(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	var all []string
	for _, b := range Builtins() {
		if b.Lacks == "" {
			all = append(all, b.Name)
		}
	}
	seeds := append([]uint64{1}, tier.FreshSeeds(t, 1)...)
	for _, name := range tier.Size([]string{"keys", "merge"}, all) {
		t.Run(name, func(t *testing.T) {
			for _, seed := range seeds {
				checkHeld(t, Run(Config{Scenario: mustBuiltin(t, name), Seed: seed}))
			}
		})
	}
}

// All guarantees hold in random scenarios, both with the first seeds of each level and with fresh ones.
func TestChaosHolds(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, c := range []struct {
		level        Level
		nodes        int // 0 means as many as the graph needs
		fixed, fresh int
	}{{LevelMedium, 9, 20, 10}, {LevelHigh, 0, 10, 5}, {LevelHigh, 9, 2, 5}} {
		var seeds []uint64
		for seed := range uint64(c.fixed) {
			seeds = append(seeds, seed+1)
		}
		for _, seed := range append(seeds, tier.FreshSeeds(t, c.fresh)...) {
			t.Run(fmt.Sprintf("%s,nodes=%d,seed=%d", c.level, c.nodes, seed), func(t *testing.T) {
				checkHeld(t, Run(Config{Scenario: mustChaos(t, c.level, seed, c.nodes), Seed: seed}))
			})
		}
	}
}
