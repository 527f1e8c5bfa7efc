package sim

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"weir/internal/tier"
	"weir/sim/internal/check"
)

// TestSeeds repeats runs that have found a bug. A seed does not determine the order of goroutines, so such a run may
// pass despite the bug. Each bug therefore also has a regression test, named here, which always fails without the fix.
// The e2e tier repeats only the run with the most kinds of faults.
func TestSeeds(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	runs := []struct {
		test string
		text string
		file string // a file in testdata with the scenario, instead of text
		seed uint64
	}{
		{test: "mux.TestLaterStartEndsLinks", file: "seed-medium-204.txt", seed: 204},
		{test: "stream.TestLateGeneration", text: "length 20s\nrate 200\nat 2s loss 95% on work -> sink", seed: 13},
		{test: "mux.TestBeatOfYoungLink", file: "seed-medium-5.txt", seed: 5},
		{test: "gossip.TestNodeComesBackAtAnotherAddress", text: "disks\nlength 15s\nrate 20\nbare 3\nrole work nodes 1\nat 8s move work-1", seed: 1},
		{test: "consensus.TestCallOfAThawedNode", text: "length 25s\nrate 50\nbare 3\nat 10s freeze bare-2 for 4.5s\nat 10.1s pause for 2s", seed: 6},
	}
	for _, r := range tier.Size(runs[:1], runs) {
		t.Run(r.test, func(t *testing.T) {
			text := r.text
			if r.file != "" {
				b, err := os.ReadFile(filepath.Join("testdata", r.file))
				if err != nil {
					t.Fatal(err)
				}
				text = string(b)
			}
			checkHeld(t, Run(Config{Scenario: mustParse(t, r.test, text, Shape{Nodes: 9}), Seed: r.seed}))
		})
	}
}

// TestShrunkScenarios runs what --shrink has left of failing seeds. Each file says what went wrong.
func TestShrunkScenarios(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	for file, c := range map[string]struct {
		seed       uint64
		isStateful bool // the seed also generates the pipeline
	}{
		"first-record-held-back.txt":           {1, false},
		"recovery-interrupted.txt":             {8700370, true},
		"recovery-before-first-checkpoint.txt": {8800017, true},
		"shard-moves-during-retry.txt":         {8800023, true},
		"restart-after-new-generation.txt":     {8800032, true},
		"first-write-of-leader-hangs.txt":      {8800168, true},
		"poison-of-other-tap.txt":              {1, false},
		"poison-during-keyed-retry.txt":        {1, false},
		"late-success-in-streak.txt":           {8900257, false},
		"one-way-voter-connection.txt":         {8900774, true},
		"loss-during-path-probe.txt":           {1, false},
		"recovery-without-response.txt":        {8900387, false},
		"old-log-beside-recovered.txt":         {1, false},
		"recovered-partition-is-done.txt":      {1, false},
		"leaderless-read-after-end.txt":        {2, false},
		"credit-beyond-maximum.txt":            {8900745, false},
	} {
		t.Run(file, func(t *testing.T) {
			text, err := os.ReadFile(filepath.Join("testdata", "shrunk", file))
			var shape Shape
			if err == nil && c.isStateful {
				shape, err = StatefulShape(t.Context(), c.seed)
			}
			if err != nil {
				t.Fatal(err)
			}
			checkHeld(t, Run(Config{Scenario: mustParse(t, file, string(text), shape), Seed: c.seed}))
		})
	}
}

// A record that crashes nodes is stopped in time, even while another node postpones all its records.
func TestQuarantineBesideBusyNode(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	const text = "disks\nrate 10\nlength 40s\nat 0s delay 5ms jitter 10ms\n" +
		"role work nodes 3 takes 50ms kills 1%\nat 1s busy work-1 for 38s\n"
	for name, keys := range map[string]string{"plain": "", "keyed": "keys 3"} {
		for seed := range tier.Size[uint64](1, 20) {
			r := Run(Config{Scenario: mustParse(t, name, text+keys, Shape{}), Seed: seed + 1})
			checkHeld(t, r)
			if seed == 0 && !slices.ContainsFunc(r.Properties, func(p check.Property) bool { return p.Rule == "F24" && p.Checks > 0 }) {
				t.Errorf("%s: no crash was checked", name)
			}
		}
	}
}

// Keys that share a slot catch up after many faults. See also receive.TestKeysOfASlotDoNotTakeTurns.
func TestKeysCatchUp(t *testing.T) {
	tier.In(t, tier.Soak)
	const seed = 9310080
	checkAllAcked(t, Run(Config{Scenario: mustChaos(t, LevelHigh, seed, 0), Seed: seed}))
}

// These seeds at LevelHigh have found the bugs for which the named regression tests exist.
func TestHighSeeds(t *testing.T) {
	tier.In(t, tier.Soak)
	for test, seed := range map[string]uint64{"stream.TestRetryMakesNoRoomForNewRecords": 410252, "stream.TestNodeBreaksAtALastAttempt": 9580046} {
		t.Run(test, func(t *testing.T) { checkHeld(t, Run(Config{Scenario: mustChaos(t, LevelHigh, seed, 0), Seed: seed})) })
	}
}

// A node dies while its links are draining. Its peers must detect that by heartbeats, even though the node has left the
// roster, because QUIC's idle timeout is as long as 10 s.
func TestNodeDiesWhileItDrains(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	text := "nodes 7\nrole work nodes 2\nrate 100\nlength 20s\nat 5s stall work-1 for 12s\nat 6s drain work-1 for 3s"
	checkAllAcked(t, Run(Config{Scenario: mustParse(t, "drain", text, Shape{}), Seed: 1}))
}
