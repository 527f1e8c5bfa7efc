package sim

import (
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/sim/internal/check"
	"weir/sim/internal/timeline"
	"weir/topology"
)

// nodeEjectedBranch is the name under which the history counts the ejection of an unhealthy node from its role.
const nodeEjectedBranch = "a node is taken out of its role"

// The checks enforce the throughput that each of these scenarios expects. In addition, no record may become a dead
// letter, and a worker that has recovered must get work again.
func TestThroughputSurvivesDegradedMachines(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	t.Parallel()
	for name, test := range map[string]struct {
		scenario, more  string
		recovers        bool // work-1 recovers long before the end
		leaderStepsDown bool
	}{
		"slow":         {scenario: "slow-node", recovers: true},
		"broken":       {scenario: "broken-node", recovers: true},
		"broken,keyed": {scenario: "broken-node", more: "keys 30", recovers: true},
		"disk":         {scenario: "slow-disk", leaderStepsDown: true},
		"disk,keyed":   {scenario: "slow-disk", more: "keys 30", leaderStepsDown: true},
		"machine":      {scenario: "lost-machine"},
	} {
		t.Run(name, func(t *testing.T) {
			text, err := FindBuiltin(test.scenario)
			if err != nil {
				t.Fatal(err)
			}
			s := mustParse(t, name, text+test.more, Shape{})
			for _, seed := range append([]uint64{1}, tier.FreshSeeds(t, 3)...) {
				r := Run(Config{Scenario: s, Seed: seed})
				checkAllAcked(t, r)
				if r.Letters > 0 {
					t.Errorf("seed %d: %d dead letters", seed, r.Letters)
				}
				if n := handledSince(r, "work-1", s.Length-5*time.Second); test.recovers && n < 10 {
					t.Errorf("seed %d: work-1 got only %d records in the last 5 s", seed, n)
				}
				if elections := r.Timeline.Elections; test.leaderStepsDown && strings.Contains(r.Timeline.Faults[2].Text, elections[len(elections)-1].Leader) {
					t.Errorf("seed %d: the node with the slow disk still leads: %v", seed, elections)
				}
			}
		})
	}
}

// If all nodes of a role are broken, its records wait.
func TestWholeRoleBreaks(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, more := range []string{"", "keys 30"} {
		text := "graph source -> work -> sink\nrole work nodes 2\nrate 50\nlength 18s\nat 3s break work for 12s\n" + more
		r := Run(Config{Scenario: mustParse(t, "outage", text, Shape{}), Seed: 1})
		if checkAllAcked(t, r); r.Letters > 0 {
			t.Errorf("%q: %d dead letters", more, r.Letters)
		}
	}
}

// A sink that dies between a write and its sync finds the records at its next start, and acks them without writing them
// again.
func TestSinkDiesDuringASync(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	text := "graph source -> sink\nrole sink nodes 1\ndisks\nrate 50\nlength 10s\nat 4s lag sink 5s for 3s\nat 6s restart sink"
	r := Run(Config{Scenario: mustParse(t, "sync", text, Shape{}), Seed: 1})
	checkAllAcked(t, r)
	for _, e := range r.History.All {
		if e.Kind == check.EventSalvaged {
			return
		}
	}
	t.Error("the sink kept nothing of its interrupted write")
}

// A broken node that owns only one key, or serves an ordered role, fails one record at a time. Its first two failures
// look like bad records, so each ejection may cost two dead letters.
func TestOwnerOfFewKeysBreaks(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	t.Parallel()
	const faults = "\ndisks\nrate 20\nlength 30s\nat 6s break work-1 for 8s"
	for name, text := range map[string]string{
		"order": "role work nodes 2 keeps order",
		"keys":  "keys 3\nrole work nodes 2\nat 22s break work-2 for 6s",
	} {
		r := Run(Config{Scenario: mustParse(t, name, text+faults, Shape{}), Seed: 3})
		if ejections := r.History.Reached()[nodeEjectedBranch]; ejections == 0 || int(r.Letters) > 2*int(ejections) {
			t.Errorf("%s: %d dead letters, and nodes were taken out %d times", name, r.Letters, ejections)
		}
	}
}

// Handler calls that started before their node broke still succeed. They must not count as evidence that it is healthy.
func TestOwnerBreaksDuringLongCalls(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	t.Parallel()
	text := "disks\nkeys 200\nrate 100\nlength 12s\nrole work nodes 2 capacity 64 takes 400ms\nat 7s break work-1 for 4s"
	r := Run(Config{Scenario: mustParse(t, "long calls", text, Shape{}), Seed: 1})
	checkAllAcked(t, r)
	if r.Letters > 0 {
		t.Errorf("%d dead letters", r.Letters)
	}
}

// Ten minutes at full load eject no node and change no leader, as long as a problem affects all nodes equally.
func TestUniformSlownessEjectsNoNode(t *testing.T) {
	tier.In(t, tier.Soak)
	const (
		cluster = "disks\nlength 10m\nrate 45\nrole work nodes 4 capacity 2 " // The workers manage about 40 records a second.
		costs   = "takes 100ms varies 100"
		bad     = "takes 200ms poisons 5% runs 200"
		disks   = "takes 200ms\nat 10s lag all 700ms\nat 5m lag sink 15s except log for 1m"
		keyed   = "\nkeys 100"
	)
	for name, text := range map[string]string{
		"costs": costs, "costs,keyed": costs + keyed,
		"bad": bad, "bad,keyed": bad + keyed,
		"disks": disks, "disks,keyed": disks + keyed,
	} {
		t.Run(name, func(t *testing.T) {
			s := mustParse(t, name, cluster+text, Shape{})
			r := Run(Config{Scenario: s, Seed: 1})
			checkAllAcked(t, r)
			if ejections := r.History.Reached()[nodeEjectedBranch]; ejections > 0 || len(r.Timeline.Elections) > 1 {
				t.Errorf("nodes were taken out %d times, and the leaders were %v", ejections, r.Timeline.Elections)
			}
			if backlog := r.Read - r.Timeline.Samples[s.Length/timeline.SampleInterval].Acked; backlog < r.Read/20 {
				t.Errorf("the load was not full: only %d records were left after %v", backlog, s.Length)
			}
			if strings.HasPrefix(text, bad) && r.Letters < 200 {
				t.Errorf("there was no run of bad records: %d dead letters", r.Letters)
			}
		})
	}
}

func handledSince(r *Result, id topology.NodeID, since time.Duration) (n int) {
	for _, e := range r.History.All {
		if e.Kind == check.EventHandled && e.Node == id && e.At >= since {
			n++
		}
	}
	return n
}
