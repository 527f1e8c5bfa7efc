package sim

import (
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
)

func TestChurnStatementErrors(t *testing.T) {
	for text, want := range map[string]string{
		"ephemeral":                    "line 1: expected: ephemeral NODES",
		"ephemeral wrok":               "line 1: unknown node wrok: did you mean work?",
		"ephemeral leader":             "line 1: unknown node leader",
		"ephemeral bare-3":             "line 1: bare-3 creates the cluster, so it cannot be ephemeral",
		"at 5s wipe sink-1":            "line 1: wipe needs real roles, or a random node",
		"at 5s reinstall random voter": "line 1: reinstall needs nodes that keep their names",
	} {
		if _, err := ParseScenario("churn", text, Shape{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

// In this cluster, the ephemeral workers would otherwise be the best choice for two of the voters. A node with a
// planted bug ignores its --ephemeral flag and becomes a voter, which the checks must detect.
func TestEphemeralNodesNeverVote(t *testing.T) {
	tier.Slow(t)
	const text = "nodes 5\nbare 1\nrole sink nodes 1\nephemeral work\nrate 20\nlength 10s\nat 5s wipe random work"
	res := Run(Config{Scenario: mustParse(t, "ephemeral", text, Shape{}), Seed: 1})
	checkAllAcked(t, res)
	if res.Nodes != 6 {
		t.Errorf("%d nodes, want a fresh one beside the five: %v", res.Nodes, res.Timeline.Faults)
	}
	ignoreFlag := func(_ *member, cfg *node.Config) { cfg.Ephemeral = false }
	res = Run(Config{Scenario: mustParse(t, "ephemeral", text, Shape{}), Seed: 1, injectBug: ignoreFlag})
	if !slices.ContainsFunc(res.Violations, func(v check.Violation) bool { return v.Rule == "I26" }) {
		t.Errorf("violations %v, want I26", res.Violations)
	}
}

// A windowed aggregate emits exactly the right rows despite disk faults, a reinstall or a recovery, and records keep
// flowing while the fault lasts.
func TestStateSurvivesChurn(t *testing.T) {
	tier.In(t, tier.E2E)
	for name, steps := range map[string]string{
		"full":      "at 4s full owner\nat 8s expect 80% within 2s for 5s",
		"hung":      "length 24s\nat 4s lag owner 1m except log\nat 18s expect 80% within 2s for 4s",
		"reinstall": "at 4s reinstall owner for 500ms\nat 11s expect 80% within 2s for 3s",
		"recover":   "at 4s recover bare-1 for 9s",
	} {
		t.Run(name, func(t *testing.T) {
			checkExact(t, runStatefulRole(t, liveWindow, "bare 3\n"+steps, ""))
		})
	}
}
