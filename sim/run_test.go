package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/sim/check"
)

// parsed parses a scenario that has no mistakes.
func parsed(t testing.TB, name, text string, shape Shape) Scenario {
	t.Helper()
	s, err := ParseScenario(name, text, shape)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// builtin returns a scenario that comes with the program.
func builtin(t testing.TB, name string) Scenario {
	t.Helper()
	text, err := FindBuiltin(name)
	if err != nil {
		t.Fatal(err)
	}
	return parsed(t, name, text, Shape{})
}

// chaos draws a scenario from a seed.
func chaos(t testing.TB, level Level, seed uint64, nodes int) Scenario {
	t.Helper()
	text, err := Chaos(level, seed, nodes)
	if err != nil {
		t.Fatal(err)
	}
	return parsed(t, "chaos", text, Shape{Nodes: nodes})
}

// held fails the test unless the run kept all promises.
func held(t testing.TB, r *Result) {
	t.Helper()
	if r.Err != nil {
		t.Errorf("seed %d: %v", r.Seed, r.Err)
	}
	for i := range r.Violations {
		t.Errorf("seed %d: %s", r.Seed, r.History.Story(&r.Violations[i]))
	}
}

// allAcked fails the test unless the run kept all promises and all records were acked.
func allAcked(t testing.TB, r *Result) {
	t.Helper()
	held(t, r)
	if r.Acked == 0 || r.Acked != r.Read || r.Lost != 0 {
		t.Errorf("seed %d: %d records read, %d acked, %d lost", r.Seed, r.Read, r.Acked, r.Lost)
	}
}

// `weir sim` runs this scenario by default. Its faults come at their times, and all promises hold.
func TestTour(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := Run(Config{Scenario: builtin(t, DefaultScenario), Seed: 1})
	allAcked(t, r)
	if r.Nodes != 12 || r.LeaderChanges < 1 || r.Read < 55_000 {
		t.Errorf("%d nodes, %d changes of leader, %d records", r.Nodes, r.LeaderChanges, r.Read)
	}
	tl := &r.Timeline
	var begins []string
	for _, f := range tl.Faults {
		begins = append(begins, f.Step+" at "+shortTime(f.From))
	}
	want := "loss 5% at 0s, kill leader for 10s at 10s, partition random worker random sink | rest for 10s at 20s, " +
		"stall sink for 10s at 35s, kill random worker for 5s at 50s"
	if got := strings.Join(begins, ", "); got != want {
		t.Errorf("faults: %s\nwant: %s", got, want)
	}
	killed, next := tl.Faults[1].From, tl.Elections[1].At
	if next-killed > 3*time.Second {
		t.Errorf("the leader was killed at %v, the next one led at %v", killed, next)
	}
	for _, s := range tl.Samples { // a stalled sink stops the tap
		if s.At > 38*time.Second && s.At < 44*time.Second && s.Acked != tl.Samples[78].Acked {
			t.Errorf("at %v, with all sinks stalled, %d records were acked", s.At, s.Acked)
		}
	}
}

// A short run with all steps that the tour does not have.
func TestVerbs(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := Run(Config{Seed: 2, Scenario: parsed(t, "verbs", `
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
	allAcked(t, r)
	if r.Nodes != 12 {
		t.Errorf("%d nodes at the end, want 12", r.Nodes)
	}
	kinds := make(map[check.EventKind]int)
	for _, e := range r.History.All {
		kinds[e.Kind]++
	}
	kinds[check.EventKilled] -= 11 // at the end
	if kinds[check.EventStarted] != 14 || kinds[check.EventKilled] != 2 || kinds[check.EventStopped] != 1 || kinds[check.EventFrozen] != 1 || kinds[check.EventThawed] != 1 {
		t.Errorf("started %d, killed %d, stopped %d, frozen %d, thawed %d; want 14, 2, 1, 1, 1", kinds[check.EventStarted],
			kinds[check.EventKilled], kinds[check.EventStopped], kinds[check.EventFrozen], kinds[check.EventThawed])
	}
	if kinds[check.EventFaultBegin] != kinds[check.EventFaultEnd] || kinds[check.EventFaultBegin] == 0 {
		t.Errorf("%d faults begin, %d end", kinds[check.EventFaultBegin], kinds[check.EventFaultEnd])
	}
}

// A run works also in real time, and takes its length.
func TestRealtime(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	s := parsed(t, "short", "nodes 5\nrate 200\nlength 3s\nat 2s kill leader for 500ms", Shape{})
	r := Run(Config{Scenario: s, Seed: 1, Realtime: true})
	// A busy machine may be too slow for the rules that have a time limit, so these are not checked.
	if r.Err != nil || r.Lost > 0 || r.Nodes != 5 {
		t.Errorf("%d nodes, %d records lost, err %v", r.Nodes, r.Lost, r.Err)
	}
	if r.Real < 3*time.Second {
		t.Errorf("3 s took %v", r.Real)
	}
}

// A run without a living sink does not keep its promises, and says so.
func TestNoSinkIsLeft(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	s := parsed(t, "no sink", "nodes 5\nrate 100\nlength 10s\nat 5s kill random sink\nat 6s kill random sink", Shape{})
	r := Run(Config{Scenario: s, Seed: 1})
	if r.Held() || r.Acked == r.Read {
		t.Errorf("held %v, %d of %d records acked, with all sinks killed for good", r.Held(), r.Acked, r.Read)
	}
}

// Two runs of one seed have the same faults at the same times, and the same outcome. Another seed has other faults.
func TestDifference(t *testing.T) {
	tier.In(t, tier.Soak)
	t.Parallel()
	run := func(seed uint64) *Result {
		return Run(Config{Scenario: chaos(t, LevelLow, seed, 6), Seed: seed})
	}
	a, b := run(3), run(3)
	if promised, _ := Difference(a, b); promised != "" {
		t.Errorf("one seed, twice: %s", promised)
	}
	if promised, _ := Difference(a, run(4)); promised == "" {
		t.Error("two seeds, no difference")
	}
}

// The main scenarios besides the tour keep all promises with one seed. The soak tier runs every scenario, also with a fresh seed.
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
				held(t, Run(Config{Scenario: builtin(t, name), Seed: seed}))
			}
		})
	}
}

// All promises hold in chaos: with the first seeds of each level, and with fresh ones.
func TestChaosHolds(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, c := range []struct {
		level        Level
		nodes        int // 0: as many as the graph needs
		fixed, fresh int
	}{{LevelMedium, 9, 20, 10}, {LevelHigh, 0, 10, 5}, {LevelHigh, 9, 2, 5}} {
		var seeds []uint64
		for seed := range uint64(c.fixed) {
			seeds = append(seeds, seed+1)
		}
		for _, seed := range append(seeds, tier.FreshSeeds(t, c.fresh)...) {
			t.Run(fmt.Sprintf("%s,nodes=%d,seed=%d", c.level, c.nodes, seed), func(t *testing.T) {
				held(t, Run(Config{Scenario: chaos(t, c.level, seed, c.nodes), Seed: seed}))
			})
		}
	}
}
