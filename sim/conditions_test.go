package sim

import (
	"context"
	"slices"
	"testing"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
)

// At the limits that the manual states, a cluster forms, acks records and replaces its leader.
func TestClusterWorksOnSlowMachines(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, steps := range map[string]string{
		"slow disks at the start": "length 60s\nlag all 500ms",
		"long paths at the start": "length 60s\ndelay 600ms",
		"failover on slow disks":  "length 30s\nat 5s lag all 500ms\nat 25s kill leader",
		"failover on long paths":  "length 30s\nat 5s delay 600ms\nat 25s kill leader",
	} {
		t.Run(name, func(t *testing.T) {
			checkAllAcked(t, Run(Config{Scenario: mustParse(t, name, threeVoters+steps, Shape{}), Seed: 1}))
		})
	}
}

// A lost heartbeat delays the following ones by a round trip, which must not pass for the death of a peer.
func TestLinksSurviveLossOnLongPaths(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	t.Parallel()
	const from, to = 30 * time.Second, 90 * time.Second
	r := Run(Config{Scenario: mustParse(t, "lossy", "length 90s\nrate 10\nat 5s delay 400ms\nat 15s loss 9%", Shape{}), Seed: 1})
	checkAllAcked(t, r)
	closed := 0
	for _, e := range r.History.All {
		if e.Kind == check.EventLinkClose && from < e.At && e.At < to {
			closed++
		}
	}
	if closed > 2 { // Random loss can outlast any timeout.
		t.Errorf("%d links were closed between live nodes, want at most 2", closed)
	}
}

// The planted bug ends together with its condition, so it is found only if the condition outlasts the short scenario.
func TestStallUnderAConditionIsFound(t *testing.T) {
	t.Parallel()
	plant := func(m *member, cfg *node.Config) {
		track := cfg.Hooks.Log.Propose
		cfg.Hooks.Log.Propose = func(ctx context.Context, c state.Command, next func(context.Context, state.Command) error) error {
			start := time.Now()
			if m.disk.Mount().AwaitSync(); time.Since(start) > 0 {
				next = func(context.Context, state.Command) error { return consensus.ErrNoLeader }
			}
			return track(ctx, c, next)
		}
	}
	s := mustParse(t, "stall", "nodes 1\nrate 1\nlength 2s\nlag all 1ms", Shape{})
	r := Run(Config{Scenario: s, Seed: 1, injectBug: plant})
	for _, rule := range []string{"I32", "I33", "I34"} {
		if !slices.ContainsFunc(r.Violations, func(v check.Violation) bool { return v.Rule == rule }) {
			t.Errorf("got violations %v, want one of %s", r.Violations, rule)
		}
	}
}

// A chaosSeed identifies a random scenario.
type chaosSeed struct {
	level Level
	seed  uint64
}

// coveringSeeds together check each rule that random scenarios with synthetic work can reach.
var coveringSeeds = []chaosSeed{
	{LevelHigh, 10400071}, {LevelHigh, 10400128}, {LevelHigh, 10400034}, {LevelLow, 10400012}, {LevelLow, 10400111},
}

// The e2e tier has time for only a share of the scenarios of TestRandomScenariosCheckEveryRule.
func TestRandomScenariosHold(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	for _, c := range tier.Share(t, 3, coveringSeeds) {
		checkHeld(t, Run(Config{Scenario: mustChaos(t, c.level, c.seed, 0), Seed: c.seed}))
	}
}

// An excuse that applies to every random scenario would switch a rule off unnoticed.
func TestRandomScenariosCheckEveryRule(t *testing.T) {
	tier.In(t, tier.Soak)
	t.Parallel()
	checks := make(map[string]uint64)
	run := func(s Scenario, seed uint64, counts func(rule string) bool) {
		r := Run(Config{Scenario: s, Seed: seed})
		checkHeld(t, r)
		for _, p := range r.Properties {
			if !counts(p.Rule) {
				p.Checks = 0
			}
			checks[p.Rule] += p.Checks
		}
	}
	all := func(string) bool { return true }
	for _, c := range coveringSeeds {
		run(mustChaos(t, c.level, c.seed, 0), c.seed, all)
	}
	const statefulSeed = 10400001
	shape, err := StatefulShape(t.Context(), statefulSeed)
	if err != nil {
		t.Fatal(err)
	}
	text, err := ChaosFor(LevelHigh, statefulSeed, shape)
	if err != nil {
		t.Fatal(err)
	}
	run(mustParse(t, "stateful", text, shape), statefulSeed, all)
	// No random scenario has tags, a schedule, an expected throughput or procs. These scenarios count only for those rules.
	for name, rules := range map[string][]string{
		"needs": {"A25"}, "schedule": {"I27", "I28", "I29", "I36"}, "slow-disk": {"I25"}, "late-nodes": {"I37"},
	} {
		run(mustBuiltin(t, name), 1, func(rule string) bool { return slices.Contains(rules, rule) })
	}
	for rule, n := range checks {
		if n == 0 {
			t.Errorf("rule %s was never checked", rule)
		}
	}
}
